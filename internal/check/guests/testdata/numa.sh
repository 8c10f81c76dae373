# Restored memory is on the NUMA nodes of its threads and policies, and in pages of the size that it had.

# ask WORD RANKS: the ranks of the last background job report under that word.
ask() {
	echo "$1" >/data/ask
	until [ "$(grep -c "^$1 " out)" -ge "$2" ]; do kill -0 $! && sleep 0.2 || exit; done
	grep "^$1 " out | tee -a /data/all
}

# restart NAME BEFORE AFTER: a program on the processors BEFORE continues on AFTER.
restart() {
	mkdir "/data/$1" && cd "/data/$1"
	: >/data/ask
	taskset -c "$2" lam batch placed /data/ask >out &
	ask "$1-start" 1
	kill -TERM $!
	wait $! || [ $? = 75 ]
	taskset -c "$3" lam batch placed /data/ask >>out &
	ask "$1-restart" 1
	echo end >/data/ask
	wait $!
}

checkpoint() {
	until lam checkpoint 1 >/dev/null; do kill -0 $! && sleep 0.2 || exit; done # it fails during a recovery
}

restart unbound 0-3 0-3
restart other-cpus 0-1 2-3

mkdir /data/pods && cd /data/pods
export LAM_RUNTIME_DIR=/tmp/run LAM_STATE_DIR=/tmp/state
lam boot --local 3 --spares 1
: >/data/ask
mpirun -n 2 -H n1,n2 --bind-to core placed /data/ask >out &
ask start 2
checkpoint
echo drop >/data/ask
sleep 1
echo start >/data/ask
lam fail n2
checkpoint
ask warm-spare 2 # rank 0 has rolled back in place
checkpoint
lam revive n2
lam fail n3
checkpoint
ask cold-spare 2
lam revive n3
checkpoint
lam drain n2
ask move 2
echo end >/data/ask
wait $!
lam events | grep -i 'recover\|move' || true
lam halt

# Borders between the parts of threads are found to within 64 KB, so 100 is not always reached.
awk '{ for (i = 7; i <= NF; i += 2) if ($i < 95) { print $1, $2, $3, $(i - 1), $i; bad = 1 } } END { exit bad }' /data/all

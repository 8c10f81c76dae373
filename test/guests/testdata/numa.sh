# Restored memory is on the NUMA nodes of its threads and policies, and in pages of the size that it had.

# ask WORD: the last background job reports under that word.
ask() {
	echo "$1" >/data/ask
	until grep -q "^$1 " out; do kill -0 $! && sleep 0.2 || exit; done
	grep "^$1 " out | tee -a /data/all
}

# restart NAME BEFORE AFTER: a program on the processors BEFORE continues on AFTER.
restart() {
	mkdir "/data/$1" && cd "/data/$1"
	: >/data/ask
	taskset -c "$2" lam batch placed /data/ask >out &
	ask "$1-start"
	kill -TERM $!
	wait $! || [ $? = 75 ]
	taskset -c "$3" lam batch placed /data/ask >>out &
	ask "$1-restart"
	echo end >/data/ask
	wait $!
}

restart unbound 0-3 0-3
restart other-cpus 0-1 2-3

# Borders between the parts of threads are found to within 64 KB, so 100 is not always reached.
awk '{ for (i = 7; i <= NF; i += 2) if ($i < 95) { print $1, $2, $3, $(i - 1), $i; bad = 1 } } END { exit bad }' /data/all

LAM_TEST_NUMA_PUPPET=/bin/puppet restores.test -test.v -test.run TheirNodes

# Without PAGEMAP_SCAN, checkpoints hold only what has changed, and restore correctly.

# Waits for an image below $1 that has a small page file of its own, and shares a large one.
await_increment() {
	for _ in $(seq 120); do
		for large in $(find "$1" -path '*/pod0/p*.pages' -size +30000k 2>/dev/null); do
			if find "$(dirname "$large")" -name "$(basename "${large%-*}")-*" -size -2000k | grep -q .; then
				ls -l "$(dirname "$large")" && return
			fi
		done
		sleep 10 # the interval grows with the time of a checkpoint, and the guest's clock races while it waits for the disk
	done
	return 1
}

echo "one node"
mkdir /data/job && cd /data/job
lam batch --lam-interval 1s sparse /data/gate1 >out &
await_increment .lam
kill -TERM $!
wait $! || [ $? = 75 ]
touch /data/gate1
lam batch --lam-interval 1s sparse /data/gate1 >out 2>/tmp/said
grep 'goes on from' /tmp/said
grep right out

echo "pods"
export LAM_RUNTIME_DIR=/tmp/run LAM_STATE_DIR=/tmp/state
lam boot --local 3 --spares 1
mpirun -n 2 -H n1,n2 sparse /data/gate2 >ranks &
until [ "$(grep -c ready ranks)" = 2 ]; do kill -0 $! && sleep 1 || exit; done
for _ in $(seq 21); do lam checkpoint 1 && sleep 0.3 || exit; done # a full one, and 20 increments
await_increment /tmp/state
lam fail n2
until lam checkpoint 1; do kill -0 $! && sleep 1 || exit; done # the job has recovered
touch /data/gate2
wait $!
[ "$(xargs <ranks)" = "ready ready right right" ]
lam halt

# A job is suspended by the freezer, stored, and continued in another control group.
groups=/sys/fs/cgroup
start() {
	sh -c "echo 0 >$groups/$1/cgroup.procs; exec lam batch churn /data/gate quiet" &
	lam=$!
}
lines() { cat log 2>/dev/null | wc -l; }
advance() {
	goal=$(($(lines) + 10))
	until [ "$(lines)" -ge $goal ]; do
		kill -0 $lam
		sleep 0.05
	done
}
mkdir job && cd job
start run1
for _ in 1 2 3; do
	advance
	echo 1 >$groups/run1/cgroup.freeze
	sleep 0.2 # a call that waits for the frozen journal keeps the group from reporting "frozen 1"
	grep frozen $groups/run1/cgroup.events
	echo 0 >$groups/run1/cgroup.freeze
done
advance
kill -TERM $lam
wait $lam || [ $? = 75 ]
grep -x 'populated 0' $groups/run1/cgroup.events
start run2
advance
grep -x 0::/run2 "/proc/$(pidof churn)/cgroup"
touch /data/gate
wait $lam
[ "$(echo *)" = "at$(lines) log state" ]

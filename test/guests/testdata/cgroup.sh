# A job is suspended by the freezer, stored, and continued in another control group.
groups=/sys/fs/cgroup
# Like Go's runtime, the program keeps a file of its group open.
program='exec churn /data/gate quiet 9</sys/fs/cgroup$(cut -d: -f3 /proc/self/cgroup)/memory.max'
start() {
	sh -c "echo 0 >$groups/$1/cgroup.procs; exec lam batch sh -c '$program'" &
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
# Linux does not count a thread as frozen while it waits for the answer of the journal, which is.
stopped() {
	grep -qx 'frozen 1' $groups/run1/cgroup.events && return
	grep -q seccomp "/proc/$(pidof churn)/wchan" || return
	for thread in $(cat $groups/run1/cgroup.threads); do
		grep -qE 'seccomp|freez|get_signal' "/proc/$thread/wchan" || return
	done
}
mkdir job && cd job
start run1
for _ in 1 2 3; do
	advance
	echo 1 >$groups/run1/cgroup.freeze
	until stopped; do sleep 0.05; done
	before=$(lines)
	sleep 0.5
	stopped
	[ "$(lines)" = "$before" ]
	echo 0 >$groups/run1/cgroup.freeze
done
advance
kill -TERM $lam
wait $lam || [ $? = 75 ]
grep -x 'populated 0' $groups/run1/cgroup.events
rmdir $groups/run1
start run2
advance
[ "$(readlink "/proc/$(pidof churn)/fd/9")" = $groups/run2/memory.max ]
grep -x 0::/run2 "/proc/$(pidof churn)/cgroup"
touch /data/gate
wait $lam
[ "$(echo *)" = "at$(lines) log state" ]

# Two runs of a job, each with a control group and limits of its own, as Slurm makes them.
mount -t cgroup2 none /sys/fs/cgroup
echo +memory +pids >/sys/fs/cgroup/cgroup.subtree_control
for run in 1 2; do
	mkdir /sys/fs/cgroup/run$run
	echo 512M >/sys/fs/cgroup/run$run/memory.max
	echo 256 >/sys/fs/cgroup/run$run/pids.max
done
chown -R user /sys/fs/cgroup
chmod u+w /sys/fs/cgroup

#!/bin/bash
#SBATCH --ntasks-per-node=1
# What scripts do besides running steps, on two nodes.
nodes=($(scontrol show hostnames))
echo "${#nodes[@]} $SLURM_JOB_NUM_NODES $SLURM_NTASKS $SLURM_TASKS_PER_NODE"
umask 027
ulimit -n 1000
read -r line
(sleep 1000 & echo $! >orphan)
ssh -n "${nodes[1]}" 'setsid sleep 1000 >/dev/null 2>&1 & echo $! >$TMPDIR/orphan'
printf 'unfinished '
pause first >&/dev/null
echo line
for i in 1 2 3; do
	echo "out $i"
	echo "err $i" >&2
done
tee token </proc/sys/kernel/random/uuid
seq 1000000
pause second
for node in "${nodes[@]}"; do
	[ "$(ssh -n "$node" 'echo $(hostname) $SLURMD_NODENAME')" = "$node $node" ] && echo named
done
address() { ip -4 -o address show "$1" | awk '{ sub("/.*", "", $4); print $4 }'; }
[ "$(address eno1) " = "$(hostname -I)" ] && echo addressed
ssh archive.invalid store
kill -KILL "$(cat orphan)" && ssh -n "${nodes[1]}" 'kill -0 $(cat $TMPDIR/orphan)' && echo adopted
read -r line
echo "$line $(umask) $(ulimit -n) $(squeue -h -j "$SLURM_JOB_ID" -o %T)"
sleep 1000 &
exec > >(tac)
echo last
exit 137

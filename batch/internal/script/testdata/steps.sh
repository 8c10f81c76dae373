#!/bin/bash
# Finds its own path and steps, and signals them from the first node and from the last.
exec 2>errors
id=$SLURM_JOB_ID
last=$(scontrol show hostnames | tail -1)
there="srun --overlap --mem=0 -N1 -n1 -w $last"
await() { until [ -e "$1" ]; do ((SECONDS < 40)) || { cat errors; exit; }; sleep 0.1; done; rm "$1"; }
task='trap "touch signalled" USR1; touch ready; while :; do read -t 0.1 <>idle; done'
[ -p idle ] || mkfifo idle

squeue -h -j $id -o %o
squeue --job=$id -o '<%.9T|%.200o|%12o>'
squeue -hj $id -O State,Command,command:.150@,NumNodes:
SQUEUE_FORMAT=%o squeue -j$id

srun -N1 -n1 --exact --mem=0 -J server bash -c "$task" &
server=$!
await ready
$there $there bash -c "$task" &
nested=$!
await ready
{
	squeue -s -j $id -o '%i %.10j %u %A %N'
	squeue --steps=$id.1,$id.2 -O StepName,StepID:
	squeue -hs $id.0 | awk '{ print $1, $2, $3, $4, $6 }'
	squeue -l -s -j $id | awk '{ print NF }'
} | sed "s/\b$id\./JOB./"
scancel $id.2 -s USR1
await signalled
$there scancel --signal=10 $id.0
await signalled
scancel --signal=TERM $id.2
wait $nested
echo "terminated $?"
scancel "$(squeue -hs -j $id -o '%i %j' | awk '$2 == "server" { print $1 }')"
wait $server
echo "cancelled $?"
scancel $id.0 $id.99
echo "ended $?"

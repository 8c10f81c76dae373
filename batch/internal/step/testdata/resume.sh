#!/bin/bash
# Two steps fill a node, and two more wait for it. The first two go on once $GO exists.
export SLURM_JOB_ID=7 SLURM_JOB_NODELIST=n1 SLURM_JOB_CPUS_PER_NODE=3 LAM_STEP_SITE=TaskPlugin=task/affinity
await() { until [ -e "$1" ]; do sleep 0.05; done; }
export -f await

seq 100000 | lam step -n2 --exact -l -o 'sum%t' bash -c 'printf "half a line "; touch first; await $GO; cksum' &
await first
lam step -n1 --exact -u bash -c 'echo before; touch second; await $GO; echo after; exit 3' >terminal 2>errors &
second=$!
await second
ls -l /proc/$second/fd | grep /cgroup >queued # a real job has another control group in its next run
for _ in 1 2; do
	lam step -n1 sh -c '[ -e $GO ] && echo step $SLURM_STEP_ID' >>queued &
done
lam step --immediate=2 true 2>/dev/null || touch ready
wait $second
echo "status $?" >>errors
wait
cat sum0 sum1 terminal errors queued >result

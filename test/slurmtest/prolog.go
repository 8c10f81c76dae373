package slurmtest

import (
	"errors"
	"os"
)

// prolog makes a temporary directory for one run of a job, with the same path on all of its nodes.
// Where slurmd is root, the user cannot make that of an earlier run again.
const prolog = `#!/bin/sh
PATH=DIR/bin:/usr/bin:/bin
run=${SLURM_JOB_RESTART_COUNT:-$(SLURM_CONF=DIR/slurm.conf scontrol show job "$SLURM_JOB_ID" |
	sed -n "/^JobId=$SLURM_JOB_ID /,/Features=/s/^   Requeue=. Restarts=\([0-9]*\) .*/\1/p")}
rm -rf /tmp/scratch/"$SLURM_JOB_ID".*
install -d -m 700 -o "$SLURM_JOB_UID" "/tmp/scratch/$SLURM_JOB_ID.$run"
`

// taskProlog makes that directory the job's $TMPDIR. After an early requeue, slurmd 22.05 does not wait for the prolog.
const taskProlog = `#!/bin/bash
PATH=/usr/bin:/bin
for _ in {1..50}; do
	[[ ${SLURM_RESTART_COUNT:-0} = 0 || -O /tmp/scratch/$SLURM_JOB_ID.$SLURM_RESTART_COUNT ]] && break
	sleep 0.1
done
for dir in /tmp/scratch/"$SLURM_JOB_ID".*; do
	[ ! -d "$dir" ] || echo "export TMPDIR=$dir"
done
`

// otherCores follows taskProlog where Slurm itself binds nothing. Each run of a job that does not need
// all CPUs lacks another one.
const otherCores = `cpus=($(for range in $(taskset -cp $$ | sed 's/.*: //; s/,/ /g'); do seq ${range%-*} ${range#*-}; done))
if ((${#cpus[@]} > SLURM_CPUS_ON_NODE)); then
	unset "cpus[$((SLURM_RESTART_COUNT % ${#cpus[@]}))]"
	IFS=,
	taskset -cp "${cpus[*]}" "$SLURM_TASK_PID" >/dev/null
fi
`

func (c *Cluster) writePrologs() error {
	task := taskProlog
	if !c.site {
		task += otherCores
	}
	return errors.Join(os.WriteFile(c.top+"/etc/prolog", []byte(c.fill(prolog)), 0o755),
		os.WriteFile(c.top+"/etc/task-prolog", []byte(task), 0o755))
}

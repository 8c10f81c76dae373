// Package slurmjob runs the program of lam srun, or a batch script, in a Slurm allocation. On one node that is a single job
// step (Allocation.Step). On several it is a cluster of package nodes with a task on each (OnNodes), in which
// another node requeues the job if that of the batch script dies (Heir). Package carry carries the program
// from one allocation to the next.
package slurmjob

import (
	"strconv"

	"github.com/lampause/lampause/batch/internal/nodes"
	"github.com/lampause/lampause/batch/internal/system/slurm"
	"github.com/lampause/lampause/internal/api/hostfile"
)

// Allocation is the Slurm job in which this process runs.
type Allocation struct{ nodes.Caller }

// system returns the client of Slurm's controller.
func (a *Allocation) system() *slurm.Job {
	s, _ := slurm.Detect(a.Env.Get)
	return s
}

// Several reports whether a program is to run in a job with more than one node, and not
// on one of them alone.
func (a *Allocation) Several(c Command) bool {
	n, err := strconv.Atoi(a.Env.Get("SLURM_JOB_NUM_NODES"))
	return err == nil && n > 1 && (c.Nodes != "1" || c.Words(among(nodeChoices)) != nil)
}

// Nodes returns the nodes of the job, none outside of one, and the words before a node's name that run a command there.
func (a *Allocation) Nodes() (all []hostfile.Entry, launcher []string) {
	all, err := hostfile.ParseList("SLURM_JOB_NODELIST", a.Env.Get("SLURM_JOB_NODELIST"))
	if err != nil {
		return nil, nil
	}
	return all, a.stepOn(1, "--nodelist")
}

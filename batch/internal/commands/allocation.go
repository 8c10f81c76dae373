package commands

import (
	"context"

	"github.com/lampause/lampause/batch/internal/nodes"
	"github.com/lampause/lampause/batch/internal/slurmjob"
	"github.com/lampause/lampause/cli/cmdline"
	"github.com/lampause/lampause/internal/api/hostfile"
)

// Allocation is what lam doctor needs of a [slurmjob.Allocation].
type Allocation interface {
	Nodes() (nodes []hostfile.Entry, launcher []string)
	Launcher(ctx context.Context, program string, ranks int) ([]string, error)
}

// NewAllocation returns the Slurm job in which this process runs.
func NewAllocation(in *cmdline.Invocation) *slurmjob.Allocation {
	return &slurmjob.Allocation{Caller: callerOf(in)}
}

func callerOf(in *cmdline.Invocation) nodes.Caller {
	return nodes.Caller{Env: in.Env, Note: in.Note, Process: in.Process}
}

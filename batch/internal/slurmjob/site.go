package slurmjob

import (
	"context"
	"runtime"
	"time"

	"github.com/lampause/lampause/batch/internal/system"
	"github.com/lampause/lampause/batch/internal/system/slurm"
	"github.com/lampause/lampause/internal/api/hostfile"
)

// allocated is Slurm's system.Allocation and nodes.Extras.
type allocated struct {
	*slurm.Job
	n *OnNodes
}

// Hosts implements system.Allocation. Slurm leaves out the nodes that have died. Their slots depend on the command.
func (s allocated) Hosts(ctx context.Context) (living []system.Host, _ error) {
	list, err := s.Nodes(ctx)
	all, _ := hostfile.ParseList("nodes of the job", list) // a job that is requeued has no list
	for _, h := range all {
		living = append(living, system.Host{Name: h.Host})
	}
	return living, err
}

// Launch implements system.Allocation.
func (s allocated) Launch(_ context.Context, hosts []system.Host) (system.Launch, error) {
	return system.Launch{Each: s.n.a.stepOn(1, "--nodelist"), All: s.n.a.oneStep(hosts, s.n.Args)}, nil
}

// View implements system.Allocation.
func (s allocated) View([]system.Host) system.View {
	return system.View{Variables: s.n.view.variables()}
}

// NodeTimeout implements nodes.Extras.
func (s allocated) NodeTimeout(ctx context.Context) time.Duration {
	config, _ := s.Config(ctx) // then it is unknown
	return slurm.SlurmdTimeout(config)
}

// Crowded implements nodes.Extras.
func (s allocated) Crowded() string { return s.n.placed.crowded(s.n.Env.Get, runtime.NumCPU()) }

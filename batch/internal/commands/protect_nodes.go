package commands

import (
	"context"

	"github.com/lampause/lampause/batch/internal/ledger"
	"github.com/lampause/lampause/batch/internal/rerun"
	"github.com/lampause/lampause/batch/internal/slurm"
	"github.com/lampause/lampause/batch/internal/system"
	"github.com/lampause/lampause/internal/cmdline"
	"github.com/lampause/lampause/lamd/hosts"
)

// protectOnNodes runs a batch script inside a cluster on the nodes of its job. submitted says that lam sbatch
// has chosen the job's options.
func (r *runner) protectOnNodes(ctx context.Context, argv []string, submitted bool) error {
	cluster, err := NewAllocation(r.Invocation).Script(ctx, r.opts.spares, r.opts.mpirunFlags())
	if err != nil {
		return cmdline.Usage("%v", err)
	}
	if err := r.configure(cluster); err != nil {
		return err
	}
	cluster.Announce(ctx, r.opts.quiet || r.opts.spares == 0, submitted || r.opts.spares == 0)
	return r.batchOn(ctx, cluster, argv)
}

// configure chooses the daemon of a cluster, its ports and the addresses of its pods.
func (r *runner) configure(cluster *slurm.OnNodes) error {
	pods, err := r.PodRange("")
	if err != nil {
		return err
	}
	cluster.On.Daemon = append(cluster.On.Daemon, cmdline.PodRangeArgs(pods)...)
	if cluster.On.Lamd, err = r.Lamd(); err != nil {
		return err
	}
	if cluster.On.Ports, err = hosts.ParsePorts(r.opts.ports); err != nil {
		return cmdline.Usage("--lam-ports: %v", err)
	}
	return nil
}

// batchOn is batch on several nodes.
func (r *runner) batchOn(ctx context.Context, cluster *slurm.OnNodes, argv []string) error {
	release, err := cluster.Apart(ctx)
	if err != nil {
		return err
	}
	defer release()
	r.cluster = cluster
	return r.batch(ctx, argv)
}

// needsCluster reports whether a script runs in a cluster. A stored one resumes as it started, whatever nodes
// this run has.
func (r *runner) needsCluster(ctx context.Context) bool {
	several := NewAllocation(r.Invocation).Several(rerun.Command{})
	s, ok := system.NewSlurm(r.Env.Get)
	if !ok || !system.Continues(r.Env.Get) {
		return several
	}
	dir, _ := r.directory(s, ".")
	stored, err := ledger.Resumable(ctx, s, dir)
	if stored == nil || err != nil { // the run meets the error again
		return several
	}
	return stored.Record.Cluster
}

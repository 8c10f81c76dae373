package cli

import (
	"context"

	"github.com/lampause/lampause/cmd/lam/internal/ledger"
	"github.com/lampause/lampause/cmd/lam/internal/rerun"
	"github.com/lampause/lampause/cmd/lam/internal/slurm"
	"github.com/lampause/lampause/cmd/lam/internal/system"
	"github.com/lampause/lampause/internal/cmdline"
	"github.com/lampause/lampause/lamd/hosts"
)

// protectOnNodes runs a batch script inside a cluster on the nodes of its job. submitted says that lam sbatch
// has chosen the job's options.
func (a *App) protectOnNodes(ctx context.Context, o *batchOptions, argv []string, submitted bool) error {
	cluster, err := a.allocation().Script(ctx, o.spares, o.mpirunFlags())
	if err != nil {
		return cmdline.Usage("%v", err)
	}
	if err := a.configure(cluster, o); err != nil {
		return err
	}
	cluster.Announce(ctx, o.quiet || o.spares == 0, submitted || o.spares == 0)
	return a.batchOn(ctx, cluster, o, argv)
}

// configure chooses the daemon of a cluster, its ports and the addresses of its pods.
func (a *App) configure(cluster *slurm.OnNodes, o *batchOptions) error {
	pods, err := a.PodRange("")
	if err != nil {
		return err
	}
	cluster.On.Daemon = append(cluster.On.Daemon, cmdline.PodRangeArgs(pods)...)
	if cluster.On.Lamd, err = a.Lamd(); err != nil {
		return err
	}
	if cluster.On.Ports, err = hosts.ParsePorts(o.ports); err != nil {
		return cmdline.Usage("--lam-ports: %v", err)
	}
	return nil
}

// batchOn is batch on several nodes.
func (a *App) batchOn(ctx context.Context, cluster *slurm.OnNodes, o *batchOptions, argv []string) error {
	release, err := cluster.Apart(ctx)
	if err != nil {
		return err
	}
	defer release()
	o.cluster = cluster
	return a.batch(ctx, o, argv)
}

// needsCluster reports whether a script runs in a cluster. A stored one resumes as it started, whatever nodes
// this run has.
func (a *App) needsCluster(ctx context.Context, o *batchOptions) bool {
	several := a.allocation().Several(rerun.Command{})
	s, ok := system.NewSlurm(a.Env.Get)
	if !ok || !system.Continues(a.Env.Get) {
		return several
	}
	dir, _ := o.directory(s, ".")
	stored, err := ledger.Resumable(ctx, s, dir)
	if stored == nil || err != nil { // the run meets the error again
		return several
	}
	return stored.Record.Cluster
}

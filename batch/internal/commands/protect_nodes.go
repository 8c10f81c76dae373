package commands

import (
	"context"

	"github.com/lampause/lampause/batch/internal/ledger"
	"github.com/lampause/lampause/batch/internal/nodes"
	"github.com/lampause/lampause/batch/internal/slurmjob"
	"github.com/lampause/lampause/batch/internal/system"
	"github.com/lampause/lampause/batch/internal/system/slurm"
	"github.com/lampause/lampause/cli/cmdline"
	"github.com/lampause/lampause/lamd/boot/hosts"
)

// protectOnNodes runs a batch script inside a cluster on the nodes of its job. submitted says that lam sbatch
// has chosen the job's options.
func (r *runner) protectOnNodes(ctx context.Context, argv []string, submitted bool) error {
	if run, ok := r.system.(system.Run); ok {
		return r.protectOnHosts(ctx, run, argv)
	}
	cluster, err := NewAllocation(r.Invocation).Script(ctx, r.opts.spares, r.opts.mpirunFlags())
	if err != nil {
		return cmdline.Usage("%v", err)
	}
	if err := r.configure(cluster.Engine); err != nil {
		return err
	}
	cluster.Announce(ctx, r.opts.quiet || r.opts.spares == 0, submitted || r.opts.spares == 0)
	return r.batchOn(ctx, cluster.Engine, argv)
}

// protectOnHosts is protectOnNodes under a scheduler.
func (r *runner) protectOnHosts(ctx context.Context, run system.Run, argv []string) error {
	all, err := run.Hosts(ctx)
	if err != nil {
		return err
	}
	spares := r.opts.spares
	if r.storedScript(ctx) != nil { // it keeps its ranks, also on fewer nodes
		spares = min(spares, len(all)-1)
	}
	cluster, err := callerOf(r.Invocation).ForScript(ctx, run, all, spares, r.opts.mpirunFlags())
	if err != nil {
		return cmdline.Usage("%v", err)
	}
	if err := r.configure(cluster); err != nil {
		return err
	}
	if !r.opts.quiet && spares > 0 {
		r.Note("%s", nodes.PlacementText(cluster.On.Hosts, cluster.Ranks, spares))
	}
	return r.batchOn(ctx, cluster, argv)
}

// configure chooses the daemon of a cluster, and its ports.
func (r *runner) configure(cluster *nodes.Engine) (err error) {
	if cluster.On.Lamd, err = r.Lamd(); err != nil {
		return err
	}
	if cluster.On.Ports, err = hosts.ParsePorts(r.opts.ports); err != nil {
		return cmdline.Usage("--lam-ports: %v", err)
	}
	return nil
}

// batchOn is batch on several nodes.
func (r *runner) batchOn(ctx context.Context, cluster *nodes.Engine, argv []string) error {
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
	if stored := r.storedScript(ctx); stored != nil {
		return stored.Record.Cluster
	}
	run, ok := r.system.(system.Run)
	if !ok {
		return NewAllocation(r.Invocation).Several(slurmjob.Command{})
	}
	all, _ := run.Hosts(ctx) // then nothing says that there are several
	if len(all) < 2 || r.opts.oneNode {
		return false
	}
	_, err := run.Launch(ctx, all) // then fitOneNode says what to do
	return err == nil
}

// storedScript returns the script that this run would resume, or nil.
func (r *runner) storedScript(ctx context.Context) *ledger.Step {
	_, inSlurm := r.system.(*slurm.Job)
	if _, isRun := r.system.(system.Run); !isRun && (!inSlurm || !system.Continues(r.Env.Get)) {
		return nil
	}
	dir, _ := r.directory(r.system, ".")
	stored, err := ledger.Resumable(ctx, r.system, dir)
	if err != nil { // the run meets the error again
		return nil
	}
	return stored
}

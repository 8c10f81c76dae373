package step

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"slices"
	"strings"

	"github.com/lampause/lampause/batch/internal/step/node"
	"github.com/lampause/lampause/batch/internal/step/options"
	"github.com/lampause/lampause/internal/kernel/limits"
	"github.com/lampause/lampause/job"
)

// runner takes one call of srun from its options to its exit status.
type runner struct {
	job     *Job
	options *options.Options
	signals <-chan os.Signal
	plan    *Plan
}

func (r *runner) run(ctx context.Context) (int, error) {
	r.signals = catchSignals(r.options.IgnoredSignals)
	for _, text := range r.options.Warnings {
		r.warn(text)
	}
	steps, err := r.job.openRegistry(ctx)
	if err != nil {
		return 0, err
	}
	defer steps.Close()
	grant, err := r.reserve(ctx, steps)
	if err != nil {
		return 0, fmt.Errorf("%s for job %s: %w", "Unable to create step", r.job.ID, err)
	}
	r.plan = &Plan{Job: r.job, Options: r.options, ID: grant.ID, Layout: grant.Layout}
	launches, err := r.plan.Launches()
	if err != nil {
		return 0, err
	}
	if err := cmp.Or(r.propagateLimits(ctx, launches), r.plan.broadcastProgram(ctx, launches)); err != nil {
		return 0, err
	}
	r.runScript(ctx, r.options.Prolog, "prolog_srun")
	defer r.runScript(ctx, r.options.Epilog, "epilog_srun")
	return r.launch(ctx, launches)
}

// launch starts the tasks and follows them to their end.
func (r *runner) launch(ctx context.Context, launches []*node.Launch) (int, error) {
	stdio, err := openStdio(r.plan)
	if err != nil {
		return 0, err
	}
	m := newMonitor(r)
	if m.ranks, err = r.plan.startMPI(ctx, launches); err != nil {
		return 0, err
	}
	for _, l := range launches {
		conn, err := r.job.dial(ctx, l.Share.Node.Name)
		if err != nil {
			return 0, err // the agents end with this process
		}
		m.conns = append(m.conns, conn)
		stdio.attach(conn, l, m.events)
	}
	for i, conn := range m.conns {
		conn.Send(node.Order{Launch: launches[i]})
	}
	go stdio.feed()
	code, err := m.run()
	defer m.dieIfKilled()
	return code, cmp.Or(err, stdio.close())
}

// propagateLimits gives the tasks of other nodes the resource limits that those of this node inherit.
func (r *runner) propagateLimits(ctx context.Context, launches []*node.Launch) error {
	if len(launches) == 1 && launches[0].Share.Node.Name == r.job.here {
		return nil
	}
	own, err := limits.Own(ctx)
	wanted, except := r.options.Propagate, ""
	if wanted == "" {
		wanted, except = cmp.Or(r.job.Site["PropagateResourceLimits"], "ALL"), r.job.Site["PropagateResourceLimitsExcept"]
	}
	has := func(list, name string) bool {
		return strings.EqualFold(list, "ALL") || slices.Contains(strings.Split(strings.ToLower(list), ","), name)
	}
	maps.DeleteFunc(own, func(name string, _ job.Limit) bool { return !has(wanted, name) || has(except, name) })
	for _, l := range launches {
		l.Limits = own
	}
	return err
}

// runScript runs the program of --prolog or --epilog, whose failure does not affect the step.
func (r *runner) runScript(ctx context.Context, script, role string) {
	if script == "" {
		return
	}
	cmd := exec.CommandContext(ctx, script, r.options.Program...)
	cmd.Env = slices.Concat(os.Environ(), node.Environ(r.plan.stepVariables()), []string{"SLURM_SCRIPT_CONTEXT=" + role})
	cmd.Stdout, cmd.Stderr = os.Stdout, os.Stderr
	if err := cmd.Run(); cmd.ProcessState == nil {
		complain("%v", err)
	}
}

func complain(format string, args ...any) {
	fmt.Fprintf(os.Stderr, "srun: error: "+format+"\n", args...)
}

func (r *runner) inform(format string, args ...any) {
	if !r.options.Quiet {
		fmt.Fprintf(os.Stderr, "srun: "+format+"\n", args...)
	}
}

func (r *runner) warn(text string) {
	if r.job.Site.Before(23, 2) {
		r.inform("Warning: %s", text)
	} else {
		r.inform("warning: %s", text)
	}
}

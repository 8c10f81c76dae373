package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/lampause/lampause/bench"
	"github.com/lampause/lampause/cli/cmdline"
	"github.com/lampause/lampause/internal/api/control"
	"github.com/lampause/lampause/internal/base/usertext"
	"github.com/lampause/lampause/internal/base/wait"
	"github.com/lampause/lampause/job"
)

// mpiArgs are the arguments of lam run for one run of the kernel.
func (d *demo) mpiArgs(interval string) []string {
	return []string{"-n", fmt.Sprint(d.ranks), "-ppn", "1", "--ckpt-interval", interval, "--on-failure", "pause", d.program}
}

// progress returns a function that prints some of the program's lines, at most one per interval, and fewer
// the longer it runs.
func (d *demo) progress() func(string) {
	start := time.Now()
	var last time.Time
	return func(line string) {
		result := strings.Contains(line, "VERIFICATION") || strings.HasPrefix(line, "# time")
		rest := max(2*time.Second, time.Since(start)/5)
		if result || time.Since(last) > rest && !strings.HasPrefix(line, "#") {
			last = time.Now()
			d.tell("  | %s", line)
		}
	}
}

// outcome waits for a run and refuses one that did not succeed.
func (d *demo) outcome(r *bench.Run) (bench.Outcome, error) {
	o, err := r.Wait()
	if err != nil {
		return o, err
	}
	if o.Code != 0 || !strings.Contains(o.Stdout, "VERIFICATION SUCCESSFUL") {
		return o, cmdline.WithExit(job.ExitInternal, fmt.Errorf("%s ended with exit code %d: %s", d.kernel, o.Code, lastLine(o.Stdout+o.Stderr)))
	}
	return o, nil
}

// undisturbed runs the kernel for its digits and its time.
func (d *demo) undisturbed(ctx context.Context) error {
	d.head("first run: %s on %d ranks, undisturbed", d.kernel, d.ranks)
	r, err := d.cluster.Start(ctx, d.kernel, d.progress(), d.mpiArgs("off")...)
	if err != nil {
		return err
	}
	o, err := d.outcome(r)
	if err != nil {
		return err
	}
	d.result.Undisturbed = o.Elapsed.Seconds()
	d.result.Digits = bench.Digits(o.Stdout)
	d.length = o.Elapsed
	return nil
}

// disturbed runs it with checkpoints and powers a node off midway.
func (d *demo) disturbed(ctx context.Context) error {
	for {
		id, o, err := d.tryLoss(ctx)
		switch {
		case err != nil:
			return err
		case d.result.Bill != nil:
			d.result.Disturbed = o.Elapsed.Seconds()
			d.result.Equal = bench.Digits(o.Stdout) == d.result.Digits
			detail, err := d.cluster.Client().Job(ctx, id)
			d.result.Recoveries = detail.Recoveries
			return err
		case !o.Outran(d.length):
			return cmdline.WithExit(job.ExitInternal, fmt.Errorf("%s was over before a node could fail; choose a longer kernel with --kernel", d.kernel))
		case d.result.Lost != "": // just as the job ended
			if err := d.cluster.Revive(ctx, d.result.Lost); err != nil {
				return err
			}
		}
		d.tell("  over after %.1f s instead of %.1f s, before a node could fail: once more", o.Elapsed.Seconds(), d.length.Seconds())
		d.length, d.result.Epochs, d.result.Lost = o.Elapsed, 0, ""
	}
}

// tryLoss is one try of the disturbed run.
func (d *demo) tryLoss(ctx context.Context) (id job.ID, o bench.Outcome, err error) {
	interval := cmp.Or(d.interval, max(time.Second, (d.length/5).Round(time.Second)))
	d.head("second run: a checkpoint every %v, and a node loses its power in the middle", interval)
	after, err := d.cluster.LastEvent(ctx)
	if err != nil {
		return id, o, err
	}
	r, err := d.cluster.Submit(ctx, d.kernel, d.progress(), d.mpiArgs(interval.String())...)
	if err != nil {
		return id, o, err
	}
	defer d.watch(ctx, after)()
	if err := d.strike(ctx, r); err != nil {
		return id, o, err
	}
	o, err = d.outcome(r)
	return r.ID, o, err
}

// strike waits for the middle of the run, with at least one epoch committed,
// and fails the node of the last rank, unless the job has ended by then.
func (d *demo) strike(ctx context.Context, r *bench.Run) error {
	if err := d.awaitEpochs(ctx, r.ID, 1); err != nil {
		return err
	}
	if err := r.RunFor(ctx, d.length/2-time.Since(r.Began)); err != nil || r.Over() {
		return err
	}
	loss, err := d.cluster.LoseNode(ctx, r.ID, func(pods []job.PodPlacement) job.NodeID {
		last := pods[len(pods)-1]
		d.head("POWER OFF: node %s, with rank %s", last.Node, usertext.Ranges(last.Ranks, ","))
		return last.Node
	}, d.cluster.Fail)
	d.result.Lost, d.result.Bill, d.result.PauseMS = loss.Node, loss.Bill, bench.PauseMS(loss.Bill)
	if errors.Is(err, bench.ErrNoRecovery) {
		return nil
	}
	return err
}

// awaitIteration is how long the third run may take at most to print its first
// result before it is vacated anyway; that is well before its end.
const awaitIteration = 10 * time.Second

// restarted measures what recovery in place saves: the same kernel is ended with its images kept, and
// restarted as a whole after a reboot of the runtime.
func (d *demo) restarted(ctx context.Context) error {
	d.head("third run: the whole job is restarted from its images instead")
	if err := d.cluster.Revive(ctx, d.result.Lost); err != nil {
		return err
	}
	starting, computing := context.WithCancel(ctx)
	defer computing()
	r, err := d.cluster.Submit(ctx, d.kernel, func(line string) {
		if strings.HasPrefix(line, "iteration") {
			computing()
		}
	}, d.mpiArgs("off")...)
	if err != nil {
		return err
	}
	wait.Sleep(starting, min(awaitIteration, d.length/3)) // EP prints none before its end
	t, err := d.cluster.MeasureRestart(ctx, r.ID, r)
	if err != nil {
		return err
	}
	d.result.RestartMS, d.result.RestartRebootMS = t.RestartMS, t.RebootMS+t.RestartMS
	d.tell("  halt and boot %.0f ms, restart from images %.0f ms", t.RebootMS, t.RestartMS)
	return r.Kill(ctx)
}

// watch prints the events after a sequence number until stop is called.
func (d *demo) watch(ctx context.Context, after uint64) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var done sync.WaitGroup
	done.Go(func() {
		// It ends with stop, and a broken stream affects only the narration.
		_ = d.cluster.Client().Events(ctx, control.EventFilter{After: after, Follow: true}, func(e control.Event) error {
			if e.Event == "checkpoint.committed" {
				d.result.Epochs++
			}
			if text := storyLine(e); text != "" {
				d.tell("  %s", text)
			}
			return nil
		})
	})
	return func() {
		cancel()
		done.Wait()
	}
}

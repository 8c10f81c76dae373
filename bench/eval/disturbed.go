package eval

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/lampause/lampause/bench"
	"github.com/lampause/lampause/job"
)

// disturbed is the run with all disturbances: two checkpoints, the loss of a node, and a restart of
// the whole job under new daemons. Its figures count only if it then ends like an undisturbed run.
func (t *trial) disturbed(ctx context.Context, round int) (err error) {
	const what = "recovery and restart"
	j, err := t.start(ctx)
	if err != nil {
		return err
	}
	nextMB, err := t.checkpoints(ctx, j)
	if err != nil {
		return t.cutShort(ctx, j, what, err)
	}
	var loss bench.Loss
	if victim := t.victim(round); victim != "" {
		loss, err = t.site.LoseNode(ctx, j.ID, func([]job.PodPlacement) job.NodeID { return victim }, t.site.fail)
	}
	if err == nil {
		err = t.site.Vacate(ctx, j.ID, j)
	}
	over := err != nil || !t.vacated(j)
	if over {
		err = t.cutShort(ctx, j, what, err)
	}
	if loss.Node != "" {
		err = errors.Join(err, t.revive(ctx, loss.Node))
	}
	if over || err != nil {
		return err
	}
	if err := t.restart(ctx, j.ID); err != nil {
		return err
	}
	if nextMB > 0 {
		t.NextMB.Add(nextMB)
	}
	t.enter(loss.Bill)
	return nil
}

// vacated reports whether a run that has ended did so by an order, and can be restarted.
func (t *trial) vacated(j *bench.Run) bool {
	o, _ := j.Wait() // Vacate has reported its error
	return o.Code == job.ExitCheckpoint
}

// checkpoints takes two checkpoints, a tenth of the run apart or as soon as the first is safe, and returns
// what the second wrote. The second is skipped, with 0, if the program would end before it: writing has lower
// priority than ranks. The rollback to the first regains the time it took.
func (t *trial) checkpoints(ctx context.Context, j *bench.Run) (mb float64, err error) {
	if _, err := t.checkpointAt(ctx, j, t.early()); err != nil {
		return 0, err
	}
	if spent := time.Since(j.Began); spent+(spent-t.early())*3/2 > t.whole {
		t.miss("next image: " + tooShort)
		return 0, nil
	}
	if _, err := t.checkpointAt(ctx, j, t.early()+t.whole/10); err != nil {
		return 0, err
	}
	d, err := t.site.Client().Job(ctx, j.ID)
	if err != nil {
		return 0, err
	}
	for _, e := range d.Epochs {
		if e.Epoch == d.Epoch {
			return float64(e.NewBytes) / 1e6, nil
		}
	}
	return 0, fmt.Errorf("job %v has no record of epoch %d", j.ID, d.Epoch)
}

// victim chooses the node that is lost, another one in each round; "" where none can be.
func (t *trial) victim(round int) job.NodeID {
	others := slices.DeleteFunc(slices.Clone(t.nodes), func(n string) bool { return job.NodeID(n) == t.site.here })
	switch {
	case t.site.fail == nil:
		t.miss("recovery: --fail-with and --revive-with say how a host is switched off and on")
	case !t.spare:
		t.miss("recovery: it takes a spare, and three nodes in all")
	case len(others) == 0:
		t.miss("recovery: the job has no host but the one that measures")
	default:
		return job.NodeID(others[round%len(others)])
	}
	return ""
}

// enter adds a bill to the case.
func (t *trial) enter(bill map[string]float64) {
	if bill == nil {
		return
	}
	if t.Recovery == nil {
		t.Recovery = map[string]bench.Sample{}
	}
	t.PauseMS.Add(bench.PauseMS(bill))
	loaded := bench.LoadedMS(bill)
	bill = maps.Clone(bill)
	bill["restore"], bill["fence"] = bill["restore"]+loaded, bill["fence"]-loaded
	for _, phase := range strings.Fields("detect agree stop files rollback restore rewire refill fence total") {
		t.Recovery[phase] = bench.Summarize(append(t.Recovery[phase].Values, bill[phase]))
	}
}

// errLeft starts an error that the user must always see, even after Ctrl-C.
var errLeft = errors.New("the cluster is not as it was")

// settle is how long a cluster is left alone after a node has come back. The leader may still be
// trying to reach the node's previous boot; a halt would wait for that, and make a new runtime look slower than it is.
const settle = 3 * time.Second

// revive brings a node back, also when ctx has ended.
func (t *trial) revive(ctx context.Context, n job.NodeID) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), commandLimit)
	defer cancel()
	if err := t.site.revive(ctx, n); err != nil {
		return fmt.Errorf("%w: %s is not back: %w", errLeft, n, err)
	}
	time.Sleep(settle)
	return nil
}

// restart has a vacated job go on to its end, under new daemons where that can be done.
func (t *trial) restart(ctx context.Context, id job.ID) error {
	began := time.Now()
	if t.site.reboot == nil {
		t.miss("new runtime: --reboot-with says how the cluster is halted and booted")
	} else if err := t.site.reboot(context.WithoutCancel(ctx)); err != nil {
		return fmt.Errorf("%w: it is not booted again: %w", errLeft, err)
	}
	rebootMS := bench.Millis(time.Since(began))
	restartMS, err := t.site.Restart(ctx, id)
	if err != nil {
		return err
	}
	r, err := t.site.Attach(ctx, id)
	if err != nil {
		return err
	}
	o, err := r.Wait()
	if _, err := verified(o, err); err != nil {
		return err
	}
	// NASA's programs do not mark the lines that depend on the clock.
	if rest := bench.Digits(o.Stdout); !t.NPB && !strings.HasSuffix(t.digits, rest) {
		return fmt.Errorf("the digits differ: undisturbed\n%s\nafter the restart\n%s", t.digits, rest)
	}
	t.RestartMS.Add(restartMS)
	if t.site.reboot != nil {
		t.RebootMS.Add(rebootMS)
	}
	return nil
}

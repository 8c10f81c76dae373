package bench

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/lampause/lampause/internal/api/control"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/boot/local"
)

func (c *Cluster) eventsAfter(ctx context.Context, after uint64, name string) ([]control.Event, error) {
	var out []control.Event
	err := c.client.Events(ctx, control.EventFilter{After: after}, func(e control.Event) error {
		if e.Event == name {
			out = append(out, e)
		}
		return nil
	})
	return out, err
}

// stall takes checkpoints by command and reads their parts from the events.
func (s *Suite) stall(ctx context.Context) error {
	r, kill, err := s.background(ctx)
	if err != nil {
		return err
	}
	defer kill()
	after, err := s.cluster.LastEvent(ctx)
	if err != nil {
		return err
	}
	for range s.Rounds * 2 {
		if err := s.checkpoint(ctx, r.ID); err != nil {
			return err
		}
	}
	events, err := s.cluster.eventsAfter(ctx, after, "checkpoint.committed")
	if err != nil {
		return err
	}
	values := map[string][]float64{}
	for _, e := range events {
		for name, ms := range phases(e) {
			values[name+"_ms"] = append(values[name+"_ms"], ms)
		}
	}
	s.result.Stall = &Stall{MB: s.MB, Parts: summarizeAll(values)}
	return nil
}

func summarizeAll(values map[string][]float64) map[string]Sample {
	out := make(map[string]Sample, len(values))
	for key, v := range values {
		out[key] = Summarize(v)
	}
	return out
}

// recovery fails the node of one rank after another and compares the digest
// with an undisturbed run's.
func (s *Suite) recovery(ctx context.Context) error {
	r, kill, err := s.background(ctx)
	if err != nil {
		return err
	}
	defer kill()
	silent := map[bool][]float64{} // by whether the lost node led
	for round := range s.Rounds * 2 {
		ms, led, err := s.loseOne(ctx, r.ID, round)
		if err != nil {
			return err
		}
		silent[led] = append(silent[led], ms)
	}
	d, err := s.cluster.client.Job(ctx, r.ID)
	if err != nil {
		return err
	}
	values := map[string][]float64{}
	var pauses []float64
	for _, b := range d.Bills {
		for key, ms := range b.MS {
			values[key] = append(values[key], ms)
		}
		pauses = append(pauses, PauseMS(b.MS))
	}
	kill()
	equal, err := s.sameDigests(ctx, r)
	if err != nil {
		return err
	}
	s.result.Recovery = &Recovery{
		MB: s.MB, Parts: summarizeAll(values), PauseMS: Summarize(pauses), Equal: equal,
		SilentMS: Summarize(silent[false]), LeaderMS: Summarize(silent[true]),
	}
	return nil
}

// tidy is how long the daemons get to seal an epoch and to delete older ones. That is long
// over when the next checkpoint of a real job begins.
const tidy = 500 * time.Millisecond

// checkpoint takes one, and lets the daemons tidy up.
func (s *Suite) checkpoint(ctx context.Context, id job.ID) error {
	if _, err := s.cluster.Checkpoint(ctx, id); err != nil {
		return err
	}
	return pause(ctx, tidy)
}

// loseOne takes a checkpoint, fails the node of one rank, waits for the recovery and boots
// the node again, which becomes the next spare. It returns the time from the order to fail
// until the ranks ran again, and whether the node led the cluster.
func (s *Suite) loseOne(ctx context.Context, id job.ID, round int) (ms float64, led bool, err error) {
	if err := s.checkpoint(ctx, id); err != nil {
		return 0, false, err
	}
	nodes, err := s.cluster.client.Nodes(ctx)
	if err != nil {
		return 0, false, err
	}
	choose := func(pods []job.PodPlacement) (lost job.NodeID) {
		lost, led = victim(pods, nodes, round)
		return lost
	}
	var off local.Node
	l, err := s.cluster.LoseNode(ctx, id, choose, func(ctx context.Context, lost job.NodeID) error {
		c, err := local.Fail(ctx, s.cluster.dirs(), lost)
		if err == nil {
			off, _ = c.Find(lost) // on busy cores it takes 50 to 100 ms until the order gets this far
		}
		return err
	})
	if err != nil {
		return 0, false, err
	}
	return Millis(l.Done.Sub(off.OffAt)), led, s.cluster.Revive(ctx, l.Node)
}

// victim chooses a node with a rank. In every second round that is the leader if it has one,
// and in the others it is not.
func victim(pods []job.PodPlacement, nodes []control.Node, round int) (lost job.NodeID, leads bool) {
	for i := range pods {
		lost = pods[(round+i)%len(pods)].Node
		leads = slices.ContainsFunc(nodes, func(n control.Node) bool { return n.Node == lost && n.Raft == "leader" })
		if leads == (round%2 == 1) {
			break
		}
	}
	return lost, leads
}

// sameDigests compares the digests printed so far with those of an undisturbed
// run of as many steps.
func (s *Suite) sameDigests(ctx context.Context, r *Run) (bool, error) {
	seen := digests(r.out.String())
	last := slices.Max(append(slices.Collect(maps.Keys(seen)), 0))
	if last == 0 {
		return false, errors.New("the job printed no digest")
	}
	o, err := s.runLoop(ctx, s.Ranks, s.ballastArgs(64, last)...)
	if err != nil {
		return false, err
	}
	want := digests(o.Stdout)
	for step, digest := range seen {
		if want[step] != digest {
			s.Log.Error().Int("step", step).Str("got", digest).Str("want", want[step]).Msg("digests differ")
			return false, nil
		}
	}
	return true, nil
}

// digests collects the lines "step N digest X".
func digests(text string) map[int]string {
	out := map[int]string{}
	for line := range strings.Lines(text) {
		var step int
		var digest string
		if n, err := fmt.Sscanf(line, "step %d digest %s", &step, &digest); n == 2 && err == nil {
			out[step] = digest
		}
	}
	return out
}

// restart restarts the whole job from images of the same size, with the
// runtime booted anew.
func (s *Suite) restart(ctx context.Context) error {
	var restarts, reboots []float64
	for range s.Rounds {
		r, kill, err := s.background(ctx)
		if err != nil {
			return err
		}
		if _, err := s.cluster.Checkpoint(ctx, r.ID); err != nil {
			kill()
			return err
		}
		t, err := s.cluster.MeasureRestart(ctx, r.ID, r)
		if err != nil {
			return err
		}
		restarts, reboots = append(restarts, t.RestartMS), append(reboots, t.RebootMS)
		if err := r.Kill(ctx); err != nil {
			return err
		}
	}
	res := &Restart{RestartMS: Summarize(restarts), RebootMS: Summarize(reboots)}
	if rec := s.result.Recovery; rec != nil && res.RestartMS.Median > 0 {
		res.PauseToRestart = rec.PauseMS.Median / res.RestartMS.Median
		res.PauseToReboot = rec.PauseMS.Median / (res.RestartMS.Median + res.RebootMS.Median)
	}
	s.result.Restart = res
	return nil
}

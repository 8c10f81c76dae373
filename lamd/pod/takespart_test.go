package pod

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/lampause/lampause/internal/api/podapi"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/pod/launch"
	"github.com/lampause/lampause/lamd/pod/lease"
	"github.com/lampause/lampause/lamd/pod/record"
	"github.com/lampause/lampause/process/wishes"
	"github.com/lampause/lampause/test/tier"
)

// Ranks with callbacks are asked before a checkpoint, which is refused otherwise, and hear what
// came of it, in the pod that lives as in the one that is rebuilt. The result is that of an
// undisturbed run.
func TestRanksThatTakePart(t *testing.T) {
	tier.Cluster(t)
	inCluster(t, func(t *testing.T) {
		argv := []string{compile(t, "part"), "300", "20000", "20", "10000"}
		want := undisturbed(t, 2, 1, argv...)
		h := newHarness(t, 2, 1, argv...)
		h.startAll()
		h.pods[0].waitOutput(0, "step 40 ")
		for _, p := range h.pods {
			p.wantEvent(record.TakesPart)
		}
		h.header.Attempt++
		if err := h.tryCheckpoint(1); err == nil || !strings.Contains(err.Error(), "a program wants to be asked before") {
			t.Errorf("a checkpoint that nobody was asked for: %v", err)
		}
		if _, err := h.each(h.all(), func(*testPod) podapi.PhaseRequest { return podapi.PhaseRequest{Op: podapi.OpAbandon, Epoch: 1} }); err != nil {
			t.Fatal(err)
		}
		h.asks = true
		h.checkpoint(2)
		h.heard(0, "before", "continue")
		h.heard(1, "before", "continue")
		h.lose(1)
		back := h.putBack(0, 1)
		h.pods[0].keepsRanksThatCannotBeTold()
		h.release(back)
		h.heard(0, "before", "rollback")
		h.heard(1, "before", "restart")
		h.checkpoint(h.epoch + 1)
		h.heard(0, "before", "rollback", "before", "continue")
		wantOK(t, h.waitAll(runLimit), 2)
		if got := h.pods[0].output(0, 1); got != want {
			t.Errorf("output differs:\n%s\nwant\n%s", got, want)
		}
		h.broker.mu.Lock()
		defer h.broker.mu.Unlock()
		if h.broker.wanted < 2 {
			t.Errorf("%d of 2 ranks were heard that want a checkpoint", h.broker.wanted)
		}
	})
}

// TestNobodyIsAskedWhileRanksStand: programs that are stopped cannot answer. The checkpoint is tried
// again later, and nobody is blamed.
func TestNobodyIsAskedWhileRanksStand(t *testing.T) {
	for why, ttl := range map[string]time.Duration{"suspended": 0, "lease": time.Hour} { // that of the start does not count
		s := &supervisor{
			procs: launch.New(launch.Config{Spec: &job.Spec{Ranks: 1}, Local: []job.Rank{0}}),
			lease: lease.New(ttl, 0),
		}
		if ttl == 0 {
			s.procs.Holds.Note(launch.ByUser)
		}
		_, err := s.Do(t.Context(), podapi.PhaseRequest{Op: podapi.OpPrepare, Epoch: 1})
		if !errors.Is(err, podapi.ErrRetry) || !strings.Contains(err.Error(), why) {
			t.Errorf("%s: %v", why, err)
		}
	}
}

// keepsRanksThatCannotBeTold: the release of a pod fails, and its ranks compute nothing, as long as
// their callbacks cannot be told that they are back at a checkpoint.
func (p *testPod) keepsRanksThatCannotBeTold() {
	t := p.h.t
	t.Helper()
	var pids []int
	for _, r := range p.status.Ranks {
		pids = append(pids, r.PID)
	}
	other, err := wishes.Find(t.Context(), pids)
	if err != nil || other.Len() == 0 {
		t.Fatalf("%d programs take part, %v", other.Len(), err)
	}
	_, err = p.phase(podapi.PhaseRequest{Op: podapi.OpRelease, Epoch: p.h.epoch, DeadlineMS: 200})
	if err == nil || !strings.Contains(err.Error(), "callbacks cannot run after the recovery") {
		t.Errorf("released although nobody could tell the callbacks: %v", err)
	}
	p.stands("t")
	if err := other.Close(); err != nil {
		t.Fatal(err)
	}
}

// wantEvent waits for an event of a pod.
func (p *testPod) wantEvent(kind string) {
	p.h.t.Helper()
	ctx, cancel := context.WithTimeout(p.h.t.Context(), runLimit)
	defer cancel()
	if err := p.events(ctx, func(e podapi.Event) bool { return e.Kind == kind }); err != nil {
		p.h.t.Fatalf("pod %d: no event %q: %v", p.index, kind, err)
	}
}

// heard waits until the callback of a rank has said that it was told these events, and no others.
func (h *harness) heard(p job.PodIndex, events ...string) {
	h.t.Helper()
	want, got := strings.Join(events, "\n")+"\n", ""
	for deadline := time.Now().Add(runLimit); got != want; time.Sleep(5 * time.Millisecond) {
		if got = h.pods[p].output(job.Rank(p), 2); time.Now().After(deadline) {
			h.t.Fatalf("the callback of rank %d heard %q, want %q", p, got, want)
		}
	}
}

package conduct

import (
	"testing"
	"time"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/scheduler"
)

// TestIdle: when another leader would disturb no job.
func TestIdle(t *testing.T) {
	if NewLeader(Config{}, 1, 0).Idle(0) {
		t.Error("a leader that knows nothing yet")
	}
	w := newWatched(t, 0, func(s *job.Spec) { s.CkptInterval = 10 * time.Second })
	due, ok := w.l.Next()
	for now, want := range map[time.Duration]bool{w.now: ok, due - calm: true, due - calm + 1: false, due: false} {
		if got := w.l.Idle(now); got != want {
			t.Errorf("a checkpoint is due in %v: idle %t", due-now, got)
		}
	}
	for term, want := range map[uint64]bool{1: false, 0: true} { // a former leader's attempt is over
		s := newStepped(t, 1, nil)
		s.log(scheduler.Command{Store: &scheduler.Store{Job: 1, In: &scheduler.Shared{Dir: "/scratch/a", Storing: 1, Term: term}}})
		if s.tell(Committed{State: s.st}); s.l.Idle(s.now) != want {
			t.Errorf("a job is being stored, in term %d of 1", term)
		}
	}
	if w.tell(Suspect{Node: life("n2", 1), Source: "probe"}); w.l.Idle(w.now) {
		t.Error("a node is under suspicion")
	}
	s := newStepped(t, 1, nil)
	s.log(scheduler.Command{DeclareDead: &scheduler.DeclareDead{Nodes: []scheduler.NodeRef{life("n2", 1)}}})
	if s.tell(Committed{State: s.st}); s.l.Idle(s.now) {
		t.Error("a job recovers")
	}
}

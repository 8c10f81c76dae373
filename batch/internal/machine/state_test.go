package machine

import (
	"slices"
	"testing"
	"time"

	"github.com/lampause/lampause/batch/internal/system"
)

// started returns a run that has so much time left.
func started(p Policy, left time.Duration) State {
	p.Form, p.Interval, p.InJob, p.TimeLeft = Script{}, time.Hour, true, system.Unlimited
	s, _ := Step(New(p), 0, Started{})
	s, _ = Step(s, 0, Answer{Answered: true, Outlook: system.Outlook{Left: left}})
	return s
}

// A run that is shorter than the margin still computes.
func TestShortLimit(t *testing.T) {
	s := started(Policy{MustExit: true}, 10*time.Second)
	if wait, last := s.next(); wait != 5*time.Second || !last {
		t.Errorf("checkpoint after %v, last: %v", wait, last)
	}
}

func TestVacate(t *testing.T) {
	s, _ := Step(started(Policy{}, time.Hour), time.Second, VacateOrdered{})
	s, actions := Step(s, time.Second, Tick{})
	if !slices.Equal(actions, []Action{Checkpoint{Last: true}}) {
		t.Fatalf("%#v", actions)
	}
	if failed, _ := Step(s, 2*time.Second, Checkpointed{Failed: true}); !failed.Computing() || failed.checkpoints.vacating {
		t.Errorf("after a failed checkpoint: %+v", failed)
	}
	s, _ = Step(s, 2*time.Second, Checkpointed{})
	if _, actions = Step(s, 2*time.Second, Stopped{Progress: true}); slices.Contains(actions, Action(Requeue{})) || actions[len(actions)-1] != (End{Outcome: Vacated}) {
		t.Errorf("%#v", actions)
	}
}

func TestRequeueOrdered(t *testing.T) {
	s, _ := Step(started(Policy{}, time.Hour), time.Second, RequeueOrdered{})
	s, actions := Step(s, time.Second, Tick{})
	if !slices.Equal(actions, []Action{Checkpoint{Last: true}}) {
		t.Fatalf("%#v", actions)
	}
	s, _ = Step(s, 2*time.Second, Checkpointed{})
	if s, actions = Step(s, 2*time.Second, Stopped{Progress: true}); !slices.Contains(actions, Action(Requeue{})) {
		t.Fatalf("%#v", actions)
	}
	if _, actions = Step(s, 2*time.Second, Requeued{Result: Granted}); !slices.Equal(actions, []Action{End{Outcome: Continues}}) {
		t.Errorf("%#v", actions)
	}
}

func TestKillDuringCheckpoint(t *testing.T) {
	s, _ := Step(started(Policy{}, time.Hour), time.Second, Requested{})
	s, _ = Step(s, time.Second, Tick{})
	s, actions := Step(s, time.Second, KillOrdered{})
	if !slices.Equal(actions, []Action{Join{Abort: true}}) {
		t.Fatalf("%#v", actions)
	}
	if _, actions = Step(s, time.Second, Checkpointed{}); !slices.Equal(actions, []Action{End{Discarded, 9}}) {
		t.Errorf("%#v", actions)
	}
}

func TestStuckJobIsNotRequeuedForEver(t *testing.T) {
	for _, c := range []struct {
		repeats      bool
		fails, saves int
		stuck        bool
	}{{true, 1, 0, true}, {false, 1, 0, false}, {true, 0, 0, false}, {true, 1, 1, false}} {
		s := started(Policy{Repeats: c.repeats}, time.Hour)
		s.phase, s.checkpoints.fails, s.checkpoints.count = stopping, c.fails, c.saves
		if _, actions := Step(s, time.Hour, Stopped{Progress: true}); slices.Contains(actions, Action(Requeue{})) == c.stuck {
			t.Errorf("%+v: %#v", c, actions)
		}
	}
}

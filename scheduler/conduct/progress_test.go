package conduct

import (
	"strings"
	"testing"
	"time"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/job"
)

// works lets time pass, in which ev comes every second.
func (s *stepped) works(d time.Duration, ev Event) {
	for end := s.now + d; s.now < end; s.until(s.now + time.Second) {
		s.tell(ev)
	}
}

func working(pod job.PodIndex, node job.NodeID) Working {
	return Working{Job: 1, Pod: pod, Node: node, Moved: true}
}

// Every step of a stall may take many times its limit. Pod 0 waits for pod 1, without progress of its own.
func TestSlowCheckpoint(t *testing.T) {
	s := newStepped(t, 1, func(sp *job.Spec) { sp.CkptInterval = time.Hour })
	s.checkpoint()
	for _, op := range stall {
		s.works(time.Minute, working(1, "n2"))
		s.answer(Done{}, bothOps[op]...)
	}
	if got := s.epochsSaid(); got != "begin" || !s.waits("write 0") {
		t.Errorf("the checkpoint: %s", got)
	}
}

func TestHungStepIsNamed(t *testing.T) {
	for awaited, want := range map[string]string{
		"process 7 (solver), which sleeps": "on n2: no progress for 5s, waiting for process 7 (solver), which sleeps",
		"":                                 "on n2: no progress for 5s, waiting for an answer from its supervisor",
	} {
		s := newStepped(t, 1, func(sp *job.Spec) { sp.CkptInterval = time.Hour })
		s.checkpoint()
		s.answer(Done{}, "freeze 0", "freeze 1", "capture-send 0")
		s.works(time.Minute, working(1, "n2"))
		s.works(s.l.cfg.FreezeMax+slack, Working{Job: 1, Pod: 1, Node: "n2", Awaited: awaited})
		got := s.answers()
		if len(got) != 1 || !strings.HasPrefix(got[0].Failure.Text, "checkpoint abandoned: capture-send: ") || !strings.HasSuffix(got[0].Failure.Text, want) {
			t.Errorf("%+v", got)
		}
	}
}

// A large image gives a rollback that makes no progress no more time.
func TestHungRollbackOfALargePod(t *testing.T) {
	s := newStepped(t, 1, nil)
	s.job().Newest().Images[1].Bytes = 100 << 30
	s.lose()
	first := s.job().Incarnation
	s.answer(Done{}, "stop 0", "kill 1", "copy 1", "start 1", "restore 1")
	if s.until(s.now + 3*time.Minute); s.job().Incarnation == first {
		t.Error("the hang was not found")
	}
}

func TestSlowStartAndCopy(t *testing.T) {
	s := newStepped(t, 1, nil)
	s.lose()
	first := s.job().Incarnation
	s.answer(Done{}, "stop 0", "kill 1")
	copying := Advanced{Job: 1, Epoch: s.job().Newest().Epoch, Pod: 1, Node: "n3"}
	for range 10 {
		s.works(20*time.Second, working(1, "n3"))
		s.works(20*time.Second, copying)
	}
	if s.answer(Done{}, "start 1"); s.job().Incarnation != first {
		t.Fatalf("given up: %s", s.job().Recovery.Cause)
	}
	s.works(s.l.cfg.RestoreMax+2*slack, working(0, "n1")) // that does not help the copy
	if cause := s.job().Recovery.Cause; !strings.Contains(cause, "no progress for 1m0s, waiting for the disk of n3") {
		t.Errorf("the copy hangs: %s", cause)
	}
}

// A pod that works on each try only to refuse it makes no progress.
func TestRefusalsAreNoProgress(t *testing.T) {
	s := newStepped(t, 1, nil)
	s.lose()
	first := s.job().Incarnation
	for end := s.now + 3*s.l.cfg.RestoreMax; s.now < end && s.job().Incarnation == first; {
		if s.waits("start 1") {
			s.answer(Done{}, "start 1", "copy 1")
		}
		for _, what := range []string{"kill 1", "restore 1"} {
			if s.waits(what) {
				s.answer(Done{}, what)
			}
		}
		s.works(3*time.Second, working(0, "n1"))
		s.answer(Done{Failure: apierror.New(apierror.NotNow, "later")}, "stop 0")
	}
	if cause := s.job().Recovery.Cause; !strings.Contains(cause, "stop: ") || !strings.Contains(cause, "later") {
		t.Errorf("cause: %s", cause)
	}
}

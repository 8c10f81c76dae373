package conduct

import (
	"testing"
	"time"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/api/podapi"
	"github.com/lampause/lampause/job"
)

func checkpointHourly(sp *job.Spec) { sp.CkptInterval = time.Hour }

// agree answers all that is asked, and all that follows from it at once.
func (s *stepped) agree() {
	for len(s.open) > 0 {
		a := s.open[0]
		if s.open = s.open[1:]; refOf(a) != 0 {
			s.tell(Done{Ref: refOf(a)})
		}
	}
}

// TestVacatedJobIsSuspendedFirst: no pod is killed while ranks run that would hear of it.
func TestVacatedJobIsSuspendedFirst(t *testing.T) {
	s := newStepped(t, 0, checkpointHourly)
	s.tell(Verb{Ticket: 1, Job: 1, Kind: VerbVacate})
	s.until(s.now + time.Millisecond)
	for _, op := range []string{"freeze", "capture-send", "capture-recv", "resume"} {
		s.answer(Done{}, op+" 0", op+" 1")
	}
	s.answer(Done{Reply: &podapi.PhaseReply{Written: &job.Written{Digest: "d"}}}, "write 0", "write 1")
	s.answer(Done{}, "copy 0", "copy 1", "suspend 0")
	s.answer(Done{Failure: &apierror.Error{Code: apierror.NotNow, Text: "commit is under way"}}, "suspend 1")
	if s.until(s.now + 500*time.Millisecond); s.waits("kill 0") || s.waits("kill 1") {
		t.Error("a pod is killed while another runs")
	}
	s.answer(Done{Failure: &apierror.Error{Code: apierror.Refused, Text: "no"}}, "suspend 1")
	s.answer(Done{}, "kill 0", "kill 1")
}

// TestTornPodIsRebuilt: a pod that has lost a connection cannot go back in place.
func TestTornPodIsRebuilt(t *testing.T) {
	s := newStepped(t, 1, checkpointHourly)
	s.tell(PodReport{Job: 1, Pod: 0, Node: "n1", Event: podapi.Event{Seq: 1, Incarnation: s.job().Incarnation, Kind: "torn", Text: "torn"}})
	for begun := s.now; s.job().Recovery == nil; s.until(s.now + s.l.cfg.CrashHold) {
		if s.agree(); s.now > begun+2*s.l.cfg.CrashMax {
			t.Fatal("the torn pod stays")
		}
	}
	if r := s.job().Recovery; !r.IsLost(0) || r.IsLost(1) {
		t.Errorf("%+v", r)
	}
}

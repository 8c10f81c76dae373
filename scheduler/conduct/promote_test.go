package conduct

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/api/podapi"
	"github.com/lampause/lampause/job"
)

func promotingJob(sp *job.Spec) { sp.Promote, sp.CkptInterval = true, time.Hour }

// early plays the checkpoint that has to come without a whole interval, and reports whether
// it permits promotion.
func (s *stepped) early() bool {
	s.t.Helper()
	s.until(s.now + s.l.cfg.CkptRetry)
	for _, op := range []string{"freeze", "capture-send", "capture-recv"} {
		s.answer(Done{}, op+" 0", op+" 1")
	}
	permits := s.find("resume 0").(Call).Request.Promote
	if s.find("resume 1").(Call).Request.Promote != permits {
		s.t.Fatal("pods are told different things")
	}
	s.answer(Done{Reply: &podapi.PhaseReply{Promoted: 3}}, "resume 0", "resume 1")
	s.answer(Done{Reply: &podapi.PhaseReply{Written: &job.Written{Digest: "d"}}}, "write 0", "write 1")
	s.answer(Done{}, "copy 0", "copy 1")
	s.agree()
	return permits
}

// agree answers all that is asked, and all that follows from it at once.
func (s *stepped) agree() {
	for len(s.open) > 0 {
		a := s.open[0]
		if s.open = s.open[1:]; refOf(a) != 0 {
			s.tell(Done{Ref: refOf(a)})
		}
	}
}

// tear has pod 0 say that it is torn.
func (s *stepped) tear(seq uint64) {
	s.tell(PodReport{Job: 1, Pod: 0, Node: "n1", Event: podapi.Event{Seq: seq, Incarnation: s.job().Incarnation, Kind: "torn", Text: "torn"}})
}

// TestPromotionNeedsAnEpoch: the first two checkpoints come at once, and the second one promotes.
func TestPromotionNeedsAnEpoch(t *testing.T) {
	s := newStepped(t, 0, promotingJob)
	if first, second := s.early(), s.early(); first || !second {
		t.Errorf("promotion is permitted at the first checkpoint: %v, at the second: %v", first, second)
	}
	if c := s.said[len(s.said)-1].Commit; c == nil || c.Promoted != 3 {
		t.Errorf("the log is told %+v, want 3 connections", c)
	}
	if s.until(s.now + 10*s.l.cfg.CkptRetry); s.waits("freeze 0") {
		t.Error("a third checkpoint comes early")
	}
}

// TestPromotionAfterALoss: a pod that the loss has torn goes back in place; nothing is ended
// while ranks run that would hear of it; the next checkpoint comes at once.
func TestPromotionAfterALoss(t *testing.T) {
	s := newStepped(t, 1, promotingJob)
	s.tear(1)
	s.lose()
	if len(s.open) != 1 || !s.waits("stop 0") {
		t.Fatalf("%+v", s.open)
	}
	s.agree()
	if j := s.job(); j.State != job.Running || j.Pods[0].Built != 1 {
		t.Fatalf("%+v", j)
	}
	if !s.early() {
		t.Error("connections are not promoted again")
	}
}

// TestTornPods are rebuilt. A job that promotion harms again and again goes without.
func TestTornPods(t *testing.T) {
	s := newStepped(t, 1, promotingJob)
	for n := range uint64(maxTears) {
		if !s.early() {
			t.Fatalf("no promotion after %d tears", n)
		}
		s.tear(1)
		for begun := s.now; s.job().Recovery == nil; s.until(s.now + s.l.cfg.CrashHold) {
			if s.now > begun+2*s.l.cfg.CrashMax {
				t.Fatal("the torn pod stays")
			}
		}
		r := s.job().Recovery
		if last := n+1 == maxTears; !r.IsLost(0) || r.IsLost(1) || strings.HasSuffix(r.Cause, "not promoted any more") != last {
			t.Fatalf("%+v", r)
		}
		s.agree()
	}
	s.checkpoint()
	if s.early() {
		t.Error("it goes on promoting")
	}
}

// A job without recoveries is promoted only as a batch job, which a torn pod leaves to its next run.
func TestPromotionWithoutRecovery(t *testing.T) {
	for batch, want := range map[string]bool{"": false, "4711": true} {
		s := newStepped(t, 0, func(sp *job.Spec) {
			promotingJob(sp)
			sp.OnFailure, sp.BatchJob = job.OnFailureAbort, batch
		})
		if got := s.l.jobs[1].promotes(); got != want {
			t.Fatalf("batch job %q is promoted: %v", batch, got)
		}
		if !want {
			continue
		}
		s.early()
		s.early()
		s.tear(1)
		for end := s.now + 2*s.l.cfg.CrashMax; s.now < end && !s.job().State.Final(); s.until(s.now + s.l.cfg.CrashHold) {
			s.agree()
		}
		if j := s.job(); !j.State.Final() || j.Own || *j.ExitCode != job.ExitNoNodes {
			t.Errorf("after a tear: %+v", *j)
		}
	}
}

func (s *stepped) connected(seq uint64) {
	s.tell(PodReport{Job: 1, Pod: 0, Node: "n1", Event: podapi.Event{Seq: seq, Incarnation: s.job().Incarnation, Kind: "connected"}})
}

// TestPromotionOfMPIOnly: checkpoints come early only for connections of MPI, and later ones at a limited cost.
func TestPromotionOfMPIOnly(t *testing.T) {
	s := newStepped(t, 0, func(sp *job.Spec) {
		promotingJob(sp)
		sp.PromoteMPIOnly = true
	})
	if s.until(s.now + 10*s.l.cfg.CkptRetry); s.waits("freeze 0") {
		t.Fatal("a checkpoint comes early for a job without connections")
	}
	s.connected(1)
	if s.early() {
		t.Error("promotion is permitted without an epoch")
	}
	s.until(s.now + s.l.cfg.CkptRetry)
	s.until(s.now + s.l.cfg.CkptRetry) // the stall
	for _, op := range []string{"freeze", "capture-send", "capture-recv"} {
		s.answer(Done{}, op+" 0", op+" 1")
	}
	if !s.find("resume 0").(Call).Request.Promote {
		t.Error("the second checkpoint does not promote")
	}
	s.answer(Done{}, "resume 0", "resume 1")
	s.answer(Done{Reply: &podapi.PhaseReply{Written: &job.Written{Digest: "d"}}}, "write 0", "write 1")
	s.agree()
	s.connected(2)
	if s.until(s.now + (earlyShare-1)*s.l.cfg.CkptRetry); s.waits("freeze 0") {
		t.Error("new connections may cost more than their share")
	}
	if s.until(s.now + s.l.cfg.CkptRetry); !s.waits("freeze 0") {
		t.Error("new connections wait for the whole interval")
	}
}

// TestFutileEarlyCheckpoints: connections that are never promoted bring ever fewer checkpoints forward.
func TestFutileEarlyCheckpoints(t *testing.T) {
	s := newStepped(t, 1, promotingJob)
	c := s.l.jobs[1]
	var waits []time.Duration
	for _, ends := range []int{2, 2, 2, 2, 4} {
		c.promotionPermitted(&checkpoint{begun: s.l.now - time.Second, promoted: ends})
		waits = append(waits, (c.promotion.notBefore-s.l.now)/time.Second/earlyShare)
	}
	if want := []time.Duration{1, 1, 2, 4, 1}; !slices.Equal(waits, want) {
		t.Errorf("waits %d, want %d", waits, want)
	}
}

// TestPromotedJobIsVacated: no pod is killed while ranks run that would hear of it.
func TestPromotedJobIsVacated(t *testing.T) {
	s := newStepped(t, 0, promotingJob)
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

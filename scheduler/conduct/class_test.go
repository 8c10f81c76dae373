package conduct

import (
	"strings"
	"testing"
	"time"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/api/podapi"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/scheduler"
)

// urgentSpec is a job for which low ones stand still.
func urgentSpec() job.Spec {
	s := simSpec(1, 0)
	s.Class, s.OnFailure = job.ClassUrgent, job.OnFailureAbort
	return s
}

// urgent has an urgent job run beside the world's own for some time.
func (w *world) urgent(d time.Duration) {
	if r := w.apply(scheduler.Command{Submit: &scheduler.Submit{Spec: urgentSpec()}}); r != nil {
		return
	}
	id := w.st.LastJob
	w.logf("USER urgent job %v", id)
	w.toLeaders(nil)
	w.after(d, func() {
		w.apply(scheduler.Command{End: &scheduler.End{Job: id}})
		w.toLeaders(nil)
	})
}

// ofUrgent carries out what a leader asks for an urgent job, whose pods are not modelled: they
// do as they are told.
func (w *world) ofUrgent(l *wleader, a Action) bool {
	id := job.ID(1)
	switch a := a.(type) {
	case StartPod:
		id = a.Job
	case KillPod:
		id = a.Job
	case Call:
		id = a.Job
	case PullBarriers:
		id = a.Job
	case Drop:
		return a.Job != 1
	}
	if id == 1 {
		return false
	}
	w.after(w.delay(1, 50), func() { l.step(Done{Ref: refOf(a)}) })
	return true
}

// yielding has an urgent job come to a low one.
func yielding(t *testing.T, epochs int) *stepped {
	t.Helper()
	s := newStepped(t, epochs, func(sp *job.Spec) { sp.CkptInterval = time.Hour })
	if r := s.log(scheduler.Command{Submit: &scheduler.Submit{Spec: urgentSpec()}}); r != nil {
		t.Fatal(r)
	}
	s.tell(Committed{State: s.st})
	if s.job().YieldsTo != 2 {
		t.Fatalf("%+v", s.job())
	}
	return s
}

func (s *stepped) endUrgent() {
	s.log(scheduler.Command{End: &scheduler.End{Job: 2}})
	s.tell(Committed{State: s.st})
}

// TestYield: ranks stand still while an urgent job is there, whatever their user says.
func TestYield(t *testing.T) {
	s := yielding(t, 1)
	s.answer(Done{}, "suspend 0", "suspend 1")
	s.tell(Verb{Ticket: 1, Job: 1, Kind: VerbCheckpoint})
	if got := s.answers(); len(got) != 1 || got[0].Failure == nil || !strings.Contains(got[0].Failure.Text, "urgent job 2") {
		t.Errorf("checkpoint: %+v", got)
	}
	s.acts = nil
	s.tell(Verb{Ticket: 1, Job: 1, Kind: VerbSuspend})
	s.tell(Verb{Ticket: 2, Job: 1, Kind: VerbResume})
	if got := s.answers(); len(got) != 2 || got[0].Failure != nil || got[1].Failure != nil || s.job().Suspended || s.waits("continue 0") {
		t.Errorf("suspended and resumed: %+v, %+v", got, s.job())
	}
	s.endUrgent()
	s.answer(Done{}, "continue 0", "continue 1")
}

// TestYieldAndLeave: a job goes on for the checkpoint with which it leaves its nodes, and stands
// still again when that fails.
func TestYieldAndLeave(t *testing.T) {
	s := yielding(t, 1)
	s.answer(Done{}, "suspend 0", "suspend 1")
	s.tell(Verb{Ticket: 1, Job: 1, Kind: VerbVacate})
	s.answer(Done{}, "continue 0", "continue 1")
	s.until(s.now + time.Millisecond)
	s.answer(Done{Failure: &apierror.Error{Code: apierror.Impossible, Text: "a GPU"}}, "freeze 0")
	s.answer(Done{}, "suspend 0", "suspend 1", "abandon 0", "abandon 1")
	s.tell(Verb{Ticket: 2, Job: 1, Kind: VerbVacate})
	s.answer(Done{}, "continue 0", "continue 1")
	s.until(s.now + time.Millisecond)
	for _, op := range stall {
		s.answer(Done{}, bothOps[op]...)
	}
	s.answer(Done{Reply: &podapi.PhaseReply{Written: &job.Written{Digest: "d"}}}, "write 0", "write 1")
	s.answer(Done{}, "copy 0", "copy 1")
	if got := s.answers(); len(got) != 2 || got[0].Failure == nil || got[1].Failure != nil || !s.job().KeepImages {
		t.Errorf("%+v, %+v", got, s.job())
	}
}

// written has a checkpoint that was begun succeed.
func (s *stepped) written() {
	s.t.Helper()
	s.until(s.now + time.Millisecond)
	for _, op := range stall {
		s.answer(Done{}, bothOps[op]...)
	}
	s.answer(Done{Reply: &podapi.PhaseReply{Written: &job.Written{Digest: "d"}}}, "write 0", "write 1")
	for _, copied := range []string{"copy 0", "copy 1"} {
		for s.waits(copied) { // what a drained node has does not count
			s.answer(Done{}, copied)
		}
	}
}

// TestYieldAndSave: a job that is about to end goes on for its last checkpoint.
func TestYieldAndSave(t *testing.T) {
	s := yielding(t, 1)
	s.answer(Done{}, "suspend 0", "suspend 1")
	s.tell(Verb{Ticket: 1, Job: 1, Kind: VerbSave})
	s.answer(Done{}, "continue 0", "continue 1")
	s.written()
	if got := s.answers(); len(got) != 1 || got[0].Failure != nil || got[0].Epoch != 2 || s.waits("continue 0") {
		t.Errorf("%+v, or it runs on", got)
	}
}

// The ranks stand from the checkpoint of a vacate on.
func TestJobStandsAfterVacate(t *testing.T) {
	s := newStepped(t, 1, func(*job.Spec) {})
	s.tell(Verb{Ticket: 1, Job: 1, Kind: VerbVacate})
	s.until(s.now + time.Millisecond)
	for _, op := range stall {
		if op == podapi.OpResume && !s.find("resume 0").(Call).Request.Suspended {
			t.Error("the ranks run on")
		}
		s.answer(Done{}, bothOps[op]...)
	}
	if s.waits("continue 0") {
		t.Error("the ranks are continued")
	}
}

// A job stands from its last checkpoint on, until it is resumed because that could not be stored.
func TestJobStandsAfterSave(t *testing.T) {
	s := newStepped(t, 1, func(*job.Spec) {})
	s.tell(Verb{Ticket: 1, Job: 1, Kind: VerbSave})
	s.written()
	if got := s.answers(); len(got) != 1 || got[0].Failure != nil || s.waits("continue 0") {
		t.Errorf("%+v, or it runs on", got)
	}
	s.tell(Verb{Ticket: 2, Job: 1, Kind: VerbResume})
	s.answer(Done{}, "continue 0", "continue 1")
}

// drained takes n2 out of use, without a word to the job.
func (s *stepped) drained() {
	s.t.Helper()
	if r := s.log(scheduler.Command{Drain: &scheduler.Drain{Nodes: []job.NodeID{"n2"}}}); r != nil {
		s.t.Fatal(r)
	}
	s.tell(Committed{State: s.st})
}

// TestYieldAndDepart: a job goes on to leave a node that has to be free, and stands still
// between its tries.
func TestYieldAndDepart(t *testing.T) {
	s := yielding(t, 1)
	s.answer(Done{}, "suspend 0", "suspend 1")
	s.drained()
	s.answer(Done{}, "continue 0", "continue 1")
	s.until(s.now + time.Millisecond)
	s.answer(Done{Failure: &apierror.Error{Code: apierror.Impossible, Text: "a GPU"}}, "freeze 0")
	s.answer(Done{}, "abandon 0", "abandon 1", "suspend 0", "suspend 1")
	s.until(s.now + time.Minute)
	s.answer(Done{}, "continue 0", "continue 1")
	s.written()
	if j := s.job(); j.State != job.Recovering || j.Pods[1].Node != "n3" {
		t.Errorf("%+v", j)
	}
}

// TestDepartAfterAFailure: a checkpoint that failed before keeps no job on a drained node.
func TestDepartAfterAFailure(t *testing.T) {
	s := newStepped(t, 1, nil)
	s.tell(Verb{Ticket: 1, Job: 1, Kind: VerbCheckpoint})
	s.until(s.now + time.Millisecond)
	s.answer(Done{Failure: &apierror.Error{Code: apierror.Impossible, Text: "a GPU"}}, "freeze 0")
	s.answer(Done{}, "abandon 0", "abandon 1")
	s.drained()
	s.written()
	if j := s.job(); j.State != job.Recovering || j.Pods[1].Node != "n3" {
		t.Errorf("%+v", j)
	}
}

// TestSuspendAtABeginning: ranks are not told to stand still while a checkpoint begins to freeze
// them.
func TestSuspendAtABeginning(t *testing.T) {
	s := newStepped(t, 1, nil)
	s.refuse = func(a Action) *apierror.Error {
		if p, ok := a.(Propose); ok && p.Command.BeginEpoch != nil {
			s.log(scheduler.Command{Suspend: &scheduler.Suspend{Job: 1, On: true}})
			s.tell(Committed{State: s.st})
		}
		return s.later(a)
	}
	s.tell(Verb{Ticket: 1, Job: 1, Kind: VerbCheckpoint})
	s.until(s.now + time.Millisecond)
	for _, op := range stall {
		if s.waits("suspend 0") {
			t.Fatalf("suspended before %s", op)
		}
		s.answer(Done{}, bothOps[op]...)
	}
	s.answer(Done{}, "suspend 0", "suspend 1")
}

// TestYieldOfASuspendedJob: it stays suspended when the urgent one has ended.
func TestYieldOfASuspendedJob(t *testing.T) {
	s := yielding(t, 1)
	s.answer(Done{}, "suspend 0", "suspend 1")
	s.tell(Verb{Ticket: 1, Job: 1, Kind: VerbSuspend})
	s.endUrgent()
	if s.waits("continue 0") {
		t.Error("goes on")
	}
}

// TestYieldWithoutCheckpoint: a job that could be lost with a node gets a checkpoint first.
func TestYieldWithoutCheckpoint(t *testing.T) {
	s := yielding(t, 0)
	s.until(s.now + time.Millisecond)
	for _, op := range stall {
		if s.waits("suspend 0") {
			t.Fatalf("stands still before %s", op)
		}
		s.answer(Done{}, bothOps[op]...)
	}
	s.answer(Done{Reply: &podapi.PhaseReply{Written: &job.Written{Digest: "d"}}}, "write 0", "write 1")
	s.answer(Done{}, "copy 0", "copy 1", "suspend 0", "suspend 1")
	if s.job().Newest() == nil {
		t.Error("no checkpoint")
	}
}

// TestYieldThatCannotBeSaved: the job stands still without a checkpoint.
func TestYieldThatCannotBeSaved(t *testing.T) {
	s := yielding(t, 0)
	s.until(s.now + time.Millisecond)
	s.answer(Done{Failure: &apierror.Error{Code: apierror.Impossible, Text: "a GPU"}}, "freeze 0")
	s.answer(Done{}, "suspend 0", "suspend 1")
}

// TestYieldDuringARecovery: the ranks are released standing still, and told to go on although
// the urgent job ended before the log knew of their release.
func TestYieldDuringARecovery(t *testing.T) {
	s := newStepped(t, 1, nil)
	s.lose()
	s.rebuild()
	s.answer(Done{}, "restore 1")
	if r := s.log(scheduler.Command{Submit: &scheduler.Submit{Spec: func() job.Spec { u := urgentSpec(); u.PPN = 1; return u }()}}); r != nil {
		t.Fatal(r)
	}
	s.tell(Committed{State: s.st})
	s.answer(Done{}, "rollback 0")
	if c, ok := s.find("release 0").(Call); !ok || !c.Request.Suspended {
		t.Errorf("%+v", c)
	}
	s.answer(Done{}, "release 0")
	s.endUrgent()
	s.answer(Done{}, "release 1", "continue 0", "continue 1")
}

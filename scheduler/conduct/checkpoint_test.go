package conduct

import (
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/api/podapi"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/scheduler"
)

// answers returns what verbs were answered.
func (w *watched) answers() []Answer { return actionsOf[Answer](w.acts) }

func (s *stepped) checkpoint() {
	s.t.Helper()
	s.open = nil
	s.tell(Verb{Ticket: 77, Job: 1, Kind: VerbCheckpoint})
}

// epochTold returns the commands about epochs that were proposed, in a word.
func (w *watched) epochsSaid() string {
	var out []string
	for _, c := range w.said {
		switch {
		case c.BeginEpoch != nil:
			out = append(out, "begin")
		case c.Commit != nil:
			out = append(out, "commit")
		case c.Abandon != nil:
			out = append(out, "abandon: "+c.Abandon.Reason)
		}
	}
	return strings.Join(out, ", ")
}

var bothOps = map[podapi.Op][]string{ //nolint:gochecknoglobals // a table
	podapi.OpFreeze: {"freeze 0", "freeze 1"}, podapi.OpCaptureSend: {"capture-send 0", "capture-send 1"},
	podapi.OpCaptureRecv: {"capture-recv 0", "capture-recv 1"}, podapi.OpResume: {"resume 0", "resume 1"},
}

var stall = []podapi.Op{podapi.OpFreeze, podapi.OpCaptureSend, podapi.OpCaptureRecv, podapi.OpResume} //nolint:gochecknoglobals // a table

// TestCheckpoint plays one from end to end: what is asked, in which order, and what
// comes of it.
func TestCheckpoint(t *testing.T) {
	s := newStepped(t, 1, nil)
	s.checkpoint()
	copied := func(took float64) Done {
		return Done{Reply: &podapi.PhaseReply{TimesMS: map[string]float64{"memory": took}}}
	}
	s.until(s.now + 2*time.Millisecond)
	s.answer(Done{}, bothOps[podapi.OpFreeze]...)
	s.until(s.now + 3*time.Millisecond)
	s.answer(copied(5), "capture-send 0")
	s.answer(copied(4), "capture-send 1")
	s.until(s.now + 4*time.Millisecond)
	s.answer(copied(0), "capture-recv 0")
	s.answer(copied(0), "capture-recv 1")
	if q := s.find("resume 0").(Call).Request; q.Epoch != 2 { //nolint:errcheck,forcetypeassert // by its name
		t.Errorf("%+v", q)
	}
	s.until(s.now + time.Millisecond)
	s.answer(Done{}, bothOps[podapi.OpResume]...)
	wrote := func(files ...int64) Done {
		w := &job.Written{Digest: "d", Files: map[string]job.File{}}
		for i, n := range files {
			w.Files[string(rune('a'+i))] = job.File{Size: n}
		}
		return Done{Reply: &podapi.PhaseReply{Written: w}}
	}
	s.until(s.now + 50*time.Millisecond)
	d := wrote(3, 4)
	d.Reply.StoodMS = 20
	s.answer(d, "write 0")
	s.until(s.now + 10*time.Millisecond)
	s.answer(Done{}, "copy 0")
	d = wrote(1)
	d.Reply.Bytes, d.Reply.StoodMS = 20, 30
	s.answer(d, "write 1")
	if got := s.epochsSaid(); got != "begin" {
		t.Errorf("before all copies: %s", got)
	}
	s.until(s.now + 10*time.Millisecond)
	s.answer(Done{}, "copy 1")
	if got := s.epochsSaid(); got != "begin, commit" {
		t.Fatalf("in the end: %s", got)
	}
	e := s.job().Newest()
	want := map[string]float64{"freeze": 2, "capture": 3, "copy": 4, "resume": 1, "write": 70, "memory": 5}
	if e.StallMS != 40 || e.Bytes != 27 || e.SetDigest != setDigest(map[job.PodIndex]string{0: "d", 1: "d"}) || !maps.Equal(e.TimesMS, want) {
		t.Errorf("%+v", e)
	}
	if got := s.answers(); len(got) != 1 || got[0].Failure != nil || got[0].Epoch != 2 || got[0].Bytes != 27 || got[0].StallMS != 40 {
		t.Errorf("%+v", got)
	}
	if q := s.find("commit 1").(Call).Request; q.SetDigest != e.SetDigest || q.RaftIndex != e.Index || q.Epoch != 2 || e.Index == 0 { //nolint:errcheck,forcetypeassert // by its name
		t.Errorf("%+v", q)
	}
}

// TestSlowDisk: the user hears that a disk takes long, and which, while the checkpoint goes
// on. What took long once may do so again.
func TestSlowDisk(t *testing.T) {
	s := newStepped(t, 1, func(sp *job.Spec) { sp.CkptInterval = time.Minute })
	wrote := Done{Reply: &podapi.PhaseReply{Written: &job.Written{Digest: "d"}}}
	begin := func() {
		s.checkpoint()
		for _, op := range stall {
			s.answer(Done{}, bothOps[op]...)
		}
		s.answer(wrote, "write 1")
		s.answer(Done{}, "copy 1")
	}
	begin()
	s.until(s.now + lateAfter - time.Second)
	if got := s.job().Exposed(); got != "" {
		t.Errorf("too early: %s", got)
	}
	s.until(s.now + time.Second)
	if got, want := s.job().Exposed(), "the disk of n1 has been writing its image for 30s, and may hang"; got != want {
		t.Errorf("%q, want %q", got, want)
	}
	s.until(s.now + lateAfter)
	s.answer(wrote, "write 0")
	s.answer(Done{}, "copy 0")
	if got := s.epochsSaid(); got != "begin, commit" || s.job().Exposed() != "" {
		t.Errorf("the disk works again: %s; %s", got, s.job().Exposed())
	}
	s.answer(Done{}, "commit 0", "commit 1")
	begin()
	s.until(s.now + 2*lateAfter)
	if got := s.job().Exposed(); got != "" {
		t.Errorf("as long as the last one: %s", got)
	}
}

// TestCheckpointThatFails is abandoned; whoever waits for it hears, unless the cause
// may pass.
func TestCheckpointThatFails(t *testing.T) {
	for _, kind := range []apierror.Code{apierror.Unavailable, apierror.Refused, apierror.NotNow, apierror.Impossible} {
		for i, op := range stall {
			s := newStepped(t, 1, nil)
			s.checkpoint()
			for _, before := range stall[:i] {
				s.answer(Done{}, bothOps[before]...)
			}
			s.answer(Done{}, string(op)+" 1")
			s.answer(Done{Failure: &apierror.Error{Code: kind, Text: "sorry"}}, string(op)+" 0")
			if kind == apierror.Unavailable { // is repeated until the stall is too long
				s.until(s.now + s.l.cfg.FreezeMax + s.l.cfg.SealMax)
			}
			if got := s.epochsSaid(); !strings.HasPrefix(got, "begin, abandon: "+string(op)+": ranks [0 1] on n1: ") {
				t.Errorf("%s, %v: %s", op, kind, got)
			}
			again := kind == apierror.NotNow || kind == apierror.Unavailable
			if got := s.answers(); again != (len(got) == 0) || !again && (got[0].Failure == nil || !strings.Contains(got[0].Failure.Text, "sorry")) {
				t.Errorf("%s, %v: %+v", op, kind, got)
			}
			if !s.waits("abandon 0") || !s.waits("abandon 1") || s.job().Unprotected == "" {
				t.Errorf("%s, %v: not all pods hear of it", op, kind)
			}
			s.said, s.l.jobs[1].schedule.at = nil, s.now
			s.tell(Tick{})
			if got := s.epochsSaid(); got != "" {
				t.Errorf("%s, %v: another checkpoint before all pods know: %s", op, kind, got)
			}
		}
	}
}

// TestNoCheckpoint: why there is none.
func TestNoCheckpoint(t *testing.T) {
	for name, c := range map[string]struct {
		play func(*stepped)
		text string // what the user hears; "" = nothing yet
	}{
		"suspended": {func(s *stepped) {
			s.checkpoint()
			s.log(scheduler.Command{Suspend: &scheduler.Suspend{Job: 1, On: true}})
			s.said = nil
		}, "*"},
		"asked while suspended": {func(s *stepped) {
			s.log(scheduler.Command{Suspend: &scheduler.Suspend{Job: 1, On: true}})
			s.tell(Committed{State: s.st})
			s.checkpoint()
		}, "the job is suspended: resume it first"},
		"a rank ended badly": {func(s *stepped) {
			s.report("n2", 1, 1, 1, job.Exit{Rank: 2, Signal: sigkill})
			s.checkpoint()
		}, ""},
		"a pod is gone": {func(s *stepped) {
			s.tell(PodGone{Job: 1, Pod: 1, Node: "n2"})
			s.checkpoint()
		}, ""},
		"pods are told to stand still": {func(s *stepped) {
			s.tell(Verb{Ticket: 5, Job: 1, Kind: VerbSuspend})
			s.tell(Verb{Ticket: 6, Job: 1, Kind: VerbResume})
			s.checkpoint()
		}, ""},
		"one is under way": {func(s *stepped) {
			s.checkpoint()
			s.said = nil
			s.tell(Verb{Ticket: 78, Job: 1, Kind: VerbCheckpoint})
		}, ""},
	} {
		t.Run(name, func(t *testing.T) {
			s := newStepped(t, 1, nil)
			c.play(s)
			if got := s.epochsSaid(); got != "" {
				t.Errorf("began: %s", got)
			}
			if c.text == "*" {
				return
			}
			var heard []string
			for _, a := range s.answers() {
				if a.Failure != nil {
					heard = append(heard, a.Failure.Text)
				}
			}
			if c.text == "" && len(heard) > 0 || c.text != "" && !slices.Equal(heard, []string{c.text}) {
				t.Errorf("heard %q", heard)
			}
		})
	}
}

// TestCheckpointOfAnother: a checkpoint that some other leader opened is left alone.
func TestCheckpointOfAnother(t *testing.T) {
	s := newStepped(t, 1, nil)
	s.log(scheduler.Command{BeginEpoch: &scheduler.BeginEpoch{Job: 1, Incarnation: 1, Term: 9, Attempt: 9}})
	s.tell(Committed{State: s.st})
	s.checkpoint()
	if len(s.open) > 0 || s.epochsSaid() != "begin" || s.job().Tentative.Attempt != 9 {
		t.Errorf("%s; %d requests", s.epochsSaid(), len(s.open))
	}
}

// TestCopies: where images go, and who is asked for how long.
func TestCopies(t *testing.T) {
	s := newStepped(t, 1, func(sp *job.Spec) { sp.Replicas = 3 })
	s.checkpoint()
	for _, op := range stall {
		s.answer(Done{}, bothOps[op]...)
	}
	written := Done{Reply: &podapi.PhaseReply{Written: &job.Written{Digest: "d"}}}
	s.answer(written, "write 0", "write 1")
	var got []string
	for _, a := range actionsOf[Copy](s.open) {
		if a.Urgent || a.Timeout != s.l.cfg.CopyMax || !slices.Equal(a.From, []job.NodeID{s.job().Pods[a.Pod].Node}) {
			t.Errorf("%+v", a)
		}
		got = append(got, string(a.To))
	}
	if want := []string{"n3", "n2", "n3", "n1"}; !slices.Equal(got, want) { // the intended spare first
		t.Errorf("copies to %v", got)
	}
	if n := len(s.open); n != 4 {
		t.Errorf("%d requests", n)
	}
	s.answer(Done{Failure: &apierror.Error{Code: apierror.Impossible, Text: "disk full"}}, "copy 0") // to n2; the one to n3 may still come
	if got := s.epochsSaid(); got != "begin" {
		t.Errorf("while a copy is on its way: %s", got)
	}
	s.answer(Done{}, "copy 0")
	if got := s.epochsSaid(); got != "begin, abandon: image of ranks [0 1] on n1 on 2 of 3 nodes: copy to n2: disk full" {
		t.Errorf("no node left: %s", got)
	}
	if drops := actionsOf[Drop](s.acts); len(drops) != 4 {
		t.Errorf("%+v", drops)
	}
	s = newStepped(t, 1, nil)
	s.lose()
	s.answer(Done{}, "stop 0")
	if a := s.find("copy 1").(Copy); !a.Urgent || a.Timeout != s.l.cfg.RestoreMax || a.To != "n3" { //nolint:errcheck,forcetypeassert // by its name
		t.Errorf("%+v", a)
	}
}

package conduct

import (
	"testing"
	"time"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/api/podapi"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/scheduler"
)

// TestFirstLeaseCounts: a spare that is cut off before it renewed any lease has
// the one that its supervisor was started with.
func TestFirstLeaseCounts(t *testing.T) {
	s := newStepped(t, 1, nil)
	s.now = 30 * time.Second // leases of a former leader are long over
	s.lose()
	s.answer(Done{}, "stop 0", "kill 1")
	s.until(s.now + 40*time.Millisecond)
	started := s.now
	s.answer(Done{}, "start 1")
	s.log(scheduler.Command{DeclareDead: &scheduler.DeclareDead{Nodes: []scheduler.NodeRef{life("n3", 1)}}})
	s.tell(Committed{State: s.st})
	end := started + s.l.cfg.Lease + s.l.cfg.LeaseMargin
	for now, want := range map[time.Duration]bool{started: false, end - 1: false, end: true} {
		s.l.now = now
		if got := s.l.guard.fenced(life("n3", 1)); got != want {
			t.Errorf("%v after the start: fenced %t", now-started, got)
		}
	}
}

// TestCopyToANodeOutOfReach goes to another one after a while, not before.
func TestCopyToANodeOutOfReach(t *testing.T) {
	s := newStepped(t, 1, nil)
	s.checkpoint()
	for _, op := range stall {
		s.answer(Done{}, bothOps[op]...)
	}
	s.answer(Done{Reply: &podapi.PhaseReply{Written: &job.Written{Digest: "d"}}}, "write 0")
	from := s.now
	lost := Done{Failure: &apierror.Error{Code: apierror.Unavailable, Text: "no route"}}
	for {
		to := s.find("copy 0").(Copy).To //nolint:errcheck,forcetypeassert // by its name
		if to != "n3" {
			if waited := s.now - from; to != "n2" || waited < s.l.cfg.CopyTries-time.Second || waited > s.l.cfg.CopyTries+time.Second {
				t.Errorf("to %s after %v", to, waited)
			}
			return
		}
		if s.now > from+time.Minute {
			t.Fatal("still to n3")
		}
		s.answer(lost, "copy 0")
		s.until(s.now + 500*time.Millisecond)
	}
}

// TestCopyToADiskThatHangs: the user hears which, another node takes the copy, and the next one
// goes there at once.
func TestCopyToADiskThatHangs(t *testing.T) {
	s := newStepped(t, 1, func(sp *job.Spec) { sp.CkptInterval = time.Minute })
	wrote := Done{Reply: &podapi.PhaseReply{Written: &job.Written{Digest: "d"}}}
	begin := func(want job.NodeID) {
		t.Helper()
		s.checkpoint()
		for _, op := range stall {
			s.answer(Done{}, bothOps[op]...)
		}
		s.answer(wrote, "write 1")
		s.answer(Done{}, "copy 1")
		s.answer(wrote, "write 0")
		if to := s.find("copy 0").(Copy).To; to != want { //nolint:errcheck,forcetypeassert // by its name
			t.Errorf("to %s, want %s", to, want)
		}
	}
	begin("n3")
	s.until(s.now + lateAfter)
	if got, want := s.job().Exposed(), "the disk of n3 has been writing its image for 30s, and may hang"; got != want {
		t.Errorf("%q, want %q", got, want)
	}
	if to := s.find("copy 0").(Copy).To; to != "n2" { //nolint:errcheck,forcetypeassert // by its name
		t.Fatalf("then to %s", to)
	}
	s.answer(Done{}, "copy 0")
	if got := s.epochsSaid(); got != "begin, commit" || s.job().Exposed() != "" {
		t.Errorf("%s; %s", got, s.job().Exposed())
	}
	s.answer(Done{}, "commit 0", "commit 1")
	begin("n2")
}

// TestCopyAfterALongWrite: a disk has its own time for a copy, however long the image took before.
func TestCopyAfterALongWrite(t *testing.T) {
	s := newStepped(t, 1, func(sp *job.Spec) { sp.CkptInterval = 10 * time.Minute })
	s.checkpoint()
	for _, op := range stall {
		s.answer(Done{}, bothOps[op]...)
	}
	s.until(s.now + lateAfter - time.Second)
	s.answer(Done{Reply: &podapi.PhaseReply{Written: &job.Written{Digest: "d"}}}, "write 0", "write 1")
	s.until(s.now + lateAfter - time.Second)
	if copies := len(s.open); copies != 2 || s.job().Exposed() != "" {
		t.Errorf("%d copies of 2 images; %s", copies, s.job().Exposed())
	}
	s.answer(Done{}, "copy 0")
	s.until(s.now + time.Second)
	if got, want := s.job().Exposed(), "the disk of n3 has been writing its image for 30s, and may hang"; got != want {
		t.Errorf("%q, want %q", got, want)
	}
}

// TestTimeForMuchMemory: a pod of 400 GB is not captured in seconds, nor written or copied in ten minutes.
// With fixed limits its job was never protected, and every 30 s one more node was sent a copy.
func TestTimeForMuchMemory(t *testing.T) {
	const size = 400 << 30
	s := newStepped(t, 1, func(sp *job.Spec) { sp.CkptInterval = 24 * time.Hour })
	after := func(d time.Duration, large podapi.PhaseReply, op string) {
		t.Helper()
		s.until(s.now + d)
		s.answer(Done{Reply: &podapi.PhaseReply{Written: large.Written}}, op+" 0")
		s.answer(Done{Reply: &large}, op+" 1")
	}
	s.checkpoint()
	after(0, podapi.PhaseReply{Bytes: size}, "freeze")
	after(time.Minute, podapi.PhaseReply{}, "capture-send")
	after(time.Minute, podapi.PhaseReply{Bytes: size}, "capture-recv")
	after(0, podapi.PhaseReply{}, "resume")
	s.works(30*time.Minute, working(1, "n2"))
	s.open = s.open[len(s.open)-2:] // earlier tries have timed out
	after(0, podapi.PhaseReply{Written: &job.Written{Digest: "d", Files: map[string]job.File{"pages": {Size: size}}}}, "write")
	s.until(s.now + 30*time.Minute)
	if copies := len(s.open); copies != 2 || s.job().Exposed() != "" {
		t.Errorf("%d copies of 2 images; %s", copies, s.job().Exposed())
	}
	s.answer(Done{}, "copy 0", "copy 1")
	if got := s.epochsSaid(); got != "begin, commit" {
		t.Error(got)
	}
}

// TestDiskThatIsMerelySlow is not reported, and no other node gets its copy, as long as it makes progress.
func TestDiskThatIsMerelySlow(t *testing.T) {
	s := newStepped(t, 1, func(sp *job.Spec) { sp.CkptInterval = time.Hour })
	wrote := Done{Reply: &podapi.PhaseReply{Written: &job.Written{Digest: "d"}}}
	s.checkpoint()
	for _, op := range stall {
		s.answer(Done{}, bothOps[op]...)
	}
	s.answer(wrote, "write 1")
	s.answer(Done{}, "copy 1")
	advance := func(node job.NodeID) {
		s.until(s.now + lateAfter - time.Second)
		s.tell(Advanced{Job: s.job().ID, Epoch: s.job().Tentative.Epoch, Pod: 0, Node: node})
	}
	for range 4 {
		advance("n1")
	}
	s.answer(wrote, "write 0")
	for range 4 {
		advance("n3")
	}
	if copies := len(s.open); copies != 1 || s.job().Exposed() != "" {
		t.Fatalf("%d copies of 1 image; %s", copies, s.job().Exposed())
	}
	advance("n1") // another disk
	s.until(s.now + time.Second)
	if got, want := s.job().Exposed(), "the disk of n3 has been writing its image for 2m26s, and may hang"; got != want || len(s.open) != 2 {
		t.Errorf("%d copies; %q, want %q", len(s.open), got, want)
	}
}

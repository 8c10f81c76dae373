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

// program has pod 1 say something of its programs.
func (s *stepped) program(seq uint64, kind, text string) {
	s.tell(PodReport{Job: 1, Pod: 1, Node: "n2", Event: podapi.Event{Seq: seq, Incarnation: 1, Kind: kind, Text: text}})
}

// TestProgramsAreAsked: before any rank stands still, and only where there are such programs. Who
// keeps a checkpoint waiting is shown until there is one.
func TestProgramsAreAsked(t *testing.T) {
	s := newStepped(t, 1, func(sp *job.Spec) { sp.CkptInterval = time.Minute })
	s.program(1, "takes-part", "")
	s.checkpoint()
	if len(s.open) != 1 || !s.waits("prepare 1") {
		t.Fatalf("%+v", s.open)
	}
	const who = "rank 2 (app) is in a critical section"
	s.program(2, "waits", who)
	if got := s.job().Exposed(); got != who {
		t.Errorf("%q, want %q", got, who)
	}
	s.answer(Done{}, "prepare 1")
	for _, op := range stall {
		s.answer(Done{}, bothOps[op]...)
	}
	s.program(3, "waits", who) // comes late
	wrote := Done{Reply: &podapi.PhaseReply{Written: &job.Written{Digest: "d"}}}
	s.answer(wrote, "write 0", "write 1")
	s.answer(Done{}, "copy 0", "copy 1")
	if got := s.epochsSaid(); got != "begin, commit" || s.job().Exposed() != "" {
		t.Errorf("%s; %q", got, s.job().Exposed())
	}
}

// TestFabricIsAskedUnannounced: after a change of leader, the pods' reports may take seconds.
func TestFabricIsAskedUnannounced(t *testing.T) {
	s := newStepped(t, 1, func(sp *job.Spec) { sp.CkptInterval, sp.Fabric = time.Minute, job.FabricRDMA })
	s.checkpoint()
	if !s.waits("prepare 0") || !s.waits("prepare 1") {
		t.Errorf("%+v", s.open)
	}
}

// TestProgramsRefuse: a callback that fails before a checkpoint is named to who wants that, and
// one that fails afterwards in the notes of the job, once.
func TestProgramsRefuse(t *testing.T) {
	s := newStepped(t, 1, nil)
	s.program(1, "takes-part", "")
	s.checkpoint()
	const text = `callback "licence" of rank 2 (app) failed: it returned 7`
	s.answer(Done{Failure: &apierror.Error{Code: apierror.Impossible, Text: text}}, "prepare 1")
	if got := s.epochsSaid(); !strings.HasSuffix(got, text) {
		t.Errorf("%s", got)
	}
	if got := s.answers(); len(got) != 1 || got[0].Failure == nil || !strings.HasSuffix(got[0].Failure.Text, text) {
		t.Errorf("%+v", got)
	}
	if !s.waits("abandon 0") || !s.waits("abandon 1") {
		t.Error("not all pods hear that the checkpoint is given up")
	}
	for seq := range uint64(2) {
		s.program(2+seq, "objects", text)
	}
	if got := s.job().Notes; !slices.Equal(got, job.Notes(job.NoteCallback, text)) {
		t.Errorf("notes %q", got)
	}
}

func TestWarningsOfPods(t *testing.T) {
	s := newStepped(t, 1, nil)
	for i, text := range []string{"rank 2 has a GPU", "rank 13 has a GPU", "no link"} {
		s.program(uint64(i+1), "warning", text)
	}
	if got := s.job().Warnings; !slices.Equal(got, []string{"rank 2 has a GPU", "no link"}) {
		t.Errorf("warnings %q", got)
	}
}

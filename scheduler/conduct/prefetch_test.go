package conduct

import (
	"slices"
	"testing"

	"github.com/lampause/lampause/internal/api/podapi"
	"github.com/lampause/lampause/job"
)

// TestPrefetch: large images start for the nodes of their replicas as soon as they are being written.
func TestPrefetch(t *testing.T) {
	for bytes, want := range map[int64][]job.NodeID{99: nil, 100: {"n3", "n2", "n3", "n1"}} { // as in TestCopies
		s := newStepped(t, 1, func(sp *job.Spec) { sp.Replicas = 3 })
		s.l.cfg.PrefetchBytes = 100
		s.checkpoint()
		for _, op := range stall {
			s.answer(Done{Reply: &podapi.PhaseReply{Bytes: bytes}}, bothOps[op]...)
		}
		var got []job.NodeID
		for _, a := range actionsOf[Prefetch](s.acts) {
			if got = append(got, a.To); a.From != s.job().Pods[a.Pod].Node || a.Epoch != 2 {
				t.Errorf("%+v", a)
			}
		}
		if !slices.Equal(got, want) {
			t.Errorf("%d bytes: to %v, want %v", bytes, got, want)
		}
	}
}

// TestWriteToCommonDir: pods that write to one file system learn the memory of all, and no pages are sent.
func TestWriteToCommonDir(t *testing.T) {
	s := newStepped(t, 1, func(*job.Spec) {})
	s.l.cfg.PrefetchBytes, s.l.cfg.CommonDir = 100, true
	s.checkpoint()
	for _, op := range stall {
		s.answer(Done{Reply: &podapi.PhaseReply{Bytes: 100}}, bothOps[op]...)
	}
	if room := s.find("write 1").(Call).Request.Common; room == nil || *room != (podapi.CommonRoom{Memory: 200}) {
		t.Errorf("%+v", room)
	}
	if sent := actionsOf[Prefetch](s.acts); len(sent) > 0 {
		t.Errorf("%+v", sent)
	}
}

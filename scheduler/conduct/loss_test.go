package conduct

import (
	"testing"
	"time"

	"github.com/lampause/lampause/internal/api/podapi"
	"github.com/lampause/lampause/job"
)

func TestJournalLoss(t *testing.T) {
	s := newStepped(t, 0, func(sp *job.Spec) { sp.CkptInterval = time.Hour })
	var seq uint64
	lose := func(e job.Epoch, recurs bool) {
		seq++
		loss := job.JournalLoss{Epoch: e, Reason: "no room", Recurs: recurs}
		s.tell(PodReport{Job: 1, Pod: 0, Node: "n1", Event: podapi.Event{Seq: seq, Incarnation: s.job().Incarnation, Kind: "journal-loss", Loss: loss}})
		s.agree()
	}
	step := s.l.cfg.CkptRetry
	check := func(after time.Duration, begins, atRisk bool) {
		t.Helper()
		if s.until(s.now + after); s.waits("freeze 0") != begins || (s.job().FilesAtRisk() != "") != atRisk {
			t.Fatalf("a checkpoint has begun: %v; risk: %q", s.waits("freeze 0"), s.job().FilesAtRisk())
		}
	}
	commit := func() job.Epoch {
		s.until(s.now + step)
		for _, op := range []string{"freeze", "capture-send", "capture-recv", "resume"} {
			s.answer(Done{}, op+" 0", op+" 1")
		}
		s.answer(Done{Reply: &podapi.PhaseReply{Written: &job.Written{Digest: "d"}}}, "write 0", "write 1")
		s.agree()
		return s.job().Newest().Epoch
	}
	lose(0, false)
	check(step, true, false)

	lose(commit(), false) // again: it waits for its share
	check(lossShare/2*step, false, true)
	check(lossShare/2*step, true, true)
	newest := commit()
	check(2*lossShare*step, false, false)

	lose(newest, true)
	check(2*lossShare*step, false, true)
	lose(newest, false)
	check(step, true, true)
}

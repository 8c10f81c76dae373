package scheduler

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/lampause/lampause/job"
)

// TestExposed: a cause that stays is told at once, one that may pass when it did
// not for a while, and both until a checkpoint succeeds.
func TestExposed(t *testing.T) {
	p := newPlay(t)
	p.run(func(s *job.Spec) { s.CkptInterval = time.Second })
	attempt := uint64(100)
	fail := func(reason string, passing bool) string {
		attempt++
		p.do(begin(1, 1, attempt))
		p.do(Command{Abandon: &Abandon{Job: 1, Epoch: p.st.Jobs[1].LastEpoch, Reason: reason, Passing: passing}})
		return p.st.Jobs[1].Exposed()
	}
	for i := 1; i <= missesPassing; i++ {
		want := ""
		if i == missesPassing {
			want = "connecting"
		}
		if got := fail("connecting", true); got != want {
			t.Errorf("after %d checkpoints that failed for a moment: %q, want %q", i, got, want)
		}
	}
	p.checkpoint(1)
	if got := p.st.Jobs[1].Exposed(); got != "" {
		t.Errorf("after a checkpoint: %q", got)
	}
	if a, b := fail("io_uring", false), fail("io_uring", false); a != "" || b != "io_uring" {
		t.Errorf("with an older epoch: %q, %q", a, b)
	}
	p.do(Command{End: &End{Job: 1, Incarnation: 1}})
	if got := p.st.Jobs[1].Exposed(); got != "" {
		t.Errorf("after the end: %q", got)
	}

	p = newPlay(t)
	p.run(func(s *job.Spec) { s.CkptInterval = time.Second })
	if got := fail("io_uring", false); got != "io_uring" {
		t.Errorf("without any epoch: %q", got)
	}
	if got := fail("connecting", true); got != "connecting" {
		t.Errorf("then a checkpoint that failed for a moment: %q", got)
	}
}

func TestPlain(t *testing.T) {
	const in = "freeze: ranks [0 1] on n1: pause: freeze: pause: refused: rank 0 pid 121: descriptor 5 (anon_inode:inotify): not supported\ntry again"
	if got, want := Plain(in), "ranks [0 1] on n1: rank 0 pid 121: descriptor 5 (anon_inode:inotify): not supported; try again"; got != want {
		t.Errorf("%q, want %q", got, want)
	}
}

func TestWorstNotes(t *testing.T) {
	a := []job.Note{{Kind: job.NoteAttribute, Text: "process 1: priority"}, {Kind: job.NoteFile, Text: "/b was opened"}}
	b := []job.Note{{Kind: job.NoteCallback, Text: "/c may be"}, {Kind: job.NoteOverwritten, Text: "/a: it was overwritten"}, a[1]}
	c := job.Notes(job.NoteDirectory, "the files of /z did not go back with the job")
	if got, want := WorstNotes(a, b, c), []job.Note{c[0], b[1], a[1], b[0], a[0]}; !slices.Equal(got, want) {
		t.Errorf("%q, want %q", got, want)
	}
	var many []job.Note
	for i := range 3 * maxNotes {
		many = append(many, job.Note{Kind: job.NoteAttribute, Text: fmt.Sprintf("process %03d: priority", i)})
	}
	got := WorstNotes(WorstNotes(many), b)
	if len(got) != maxNotes || got[0] != b[1] || got[maxNotes-1].Text != moreNotes {
		t.Errorf("%d notes, from %q to %q", len(got), got[0], got[len(got)-1])
	}
}

// TestObject: a callback that failed is noted once, however often leaders hear of it.
func TestObject(t *testing.T) {
	p := newPlay(t)
	p.run(nil)
	const reason = `callback "licence" of rank 3 (app) failed: it returned 7`
	before := p.st.LastSeq
	for range 2 {
		p.do(Command{Object: &Object{Job: 1, Reason: reason}})
	}
	if j := p.st.Jobs[1]; !slices.Equal(j.Notes, job.Notes(job.NoteCallback, reason)) || p.st.LastSeq != before+1 {
		t.Errorf("notes %q, %d events", j.Notes, p.st.LastSeq-before)
	}
}

package files

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"github.com/lampause/lampause/internal/api/podapi"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal"
	"github.com/lampause/lampause/journal/witness"
	"github.com/lampause/lampause/test/faketime"
)

// fake is a witness that answers as told.
type fake struct {
	orders []string
	answer witness.Answer
	err    error
	adrift bool // the pod has no lease
}

func (f *fake) order(ctx context.Context, o witness.Order) (witness.Answer, error) {
	said := strings.TrimSpace(fmt.Sprintf("%s %d %s", o.Op, o.Epoch, o.Claim))
	if o.Oldest > 0 {
		said += fmt.Sprintf(" keep %d", o.Oldest)
	}
	f.orders = append(f.orders, said)
	if ctx.Err() != nil {
		return witness.Answer{}, ctx.Err()
	}
	return f.answer, f.err
}

func newFiles(t *testing.T, f *fake, policy job.FilePolicy) *Files {
	spec := &job.Spec{Files: string(policy), FilesDirs: []string{"/data/run"}, FilesKey: "k"}
	return New(Config{Spec: spec, Node: "n1", Witness: f.order, Leased: func() bool { return !f.adrift }, Overdue: func() bool { return f.adrift }, Settled: filepath.Join(t.TempDir(), podapi.Settled), Log: zerolog.Nop()})
}

// Each question names the loss that the pod knows, so that the witness can wait for the next one.
func TestWatchLossesNamesWhatItKnows(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		loss := job.JournalLoss{Epoch: 2, Reason: "no room"}
		var known, reported []job.JournalLoss
		f := newFiles(t, &fake{}, job.FilesUndo)
		f.cfg.Witness = func(ctx context.Context, o witness.Order) (witness.Answer, error) {
			if known = append(known, *o.Known); !loss.Supersedes(*o.Known) {
				<-ctx.Done()
			}
			return witness.Answer{Loss: loss}, ctx.Err()
		}
		f.WatchLosses(ctx, func(l job.JournalLoss) { reported = append(reported, l) })
		if known = slices.Compact(known); !slices.Equal(known, []job.JournalLoss{{}, loss}) || !slices.Equal(reported, known[1:]) {
			t.Errorf("knew %v, reported %v", known, reported)
		}
	})
}

// A node refreshes its cache only if files went back.
func TestRefresh(t *testing.T) {
	for want, err := range map[string]error{"back 5 c, refresh 0": nil, "back 5 c": witness.ErrNone} {
		w := &fake{err: err}
		f := newFiles(t, w, job.FilesUndo)
		_, err := f.RollBack(t.Context(), 5, "c", job.ConflictLeave)
		if err = errors.Join(err, f.Refresh(t.Context())); err != nil || strings.Join(w.orders, ", ") != want {
			t.Errorf("%q, want %q (%v)", w.orders, want, err)
		}
	}
}

// What a witness keeps is told in the order that the journal needs, and not at all for
// jobs whose files do not go back.
func TestOrders(t *testing.T) {
	for policy, want := range map[job.FilePolicy][]string{
		job.FilesUndo:     {"begin 5 keep 3", "drop 4", "flush 0", "end 0"},
		job.FilesTruncate: nil,
	} {
		w := &fake{answer: witness.Answer{Outside: []string{"/etc/x"}, Notes: []string{"big is too large"}}}
		f := newFiles(t, w, policy)
		stay, err := f.Driver().Begin(t.Context(), 5, 3, nil)
		if err != nil || (len(stay.Outside) == 1 && len(stay.Notes) == 1) != (want != nil) {
			t.Errorf("%s: %v, %+v", policy, err, stay)
		}
		f.Committed(t.Context(), 0) // the first commit
		f.Committed(t.Context(), 4)
		if err := errors.Join(f.Flush(t.Context()), f.Final(t.Context())); err != nil {
			t.Error(err)
		}
		if !slices.Equal(w.orders, want) {
			t.Errorf("%s: %q, want %q", policy, w.orders, want)
		}
	}
}

// Without a witness the job runs on, and is told what that means. Whatever else is wrong
// at a checkpoint refuses it.
func TestWithoutWitness(t *testing.T) {
	w := &fake{err: fmt.Errorf("%w: no seccomp", witness.ErrNone)}
	f := newFiles(t, w, job.FilesUndo)
	stay, err := f.Driver().Begin(t.Context(), 1, 1, nil)
	if err != nil || len(stay.Notes) != 1 || !strings.Contains(stay.Notes[0], "n1") || !strings.Contains(stay.Notes[0], "no seccomp") {
		t.Errorf("%v, %+v", err, stay)
	}
	w.err = errors.New("input/output error")
	if _, err := f.Driver().Begin(t.Context(), 2, 1, nil); err == nil {
		t.Error("a checkpoint whose files are not kept")
	}
}

// Files count as put back only after they were.
func TestBack(t *testing.T) {
	w := &fake{}
	f := newFiles(t, w, job.FilesUndo)
	const in, out = "/data/run/a", "/data/other"
	if notes, err := f.RollBack(t.Context(), 4, "c1", job.ConflictLeave); err != nil || len(notes) > 0 || !f.Driver().Undone(in) || f.Driver().Undone(out) || f.Playing() {
		t.Errorf("%q, %v", notes, err)
	}
	w.err = errors.New("no space left on device")
	if _, err := f.RollBack(t.Context(), 4, "c2", job.ConflictLeave); err == nil || f.Driver().Undone(in) {
		t.Errorf("%v, and files count as put back", err)
	}
	w.err = nil
	if _, err := f.RollBack(t.Context(), 4, "c2", job.ConflictLeave); err == nil || f.Driver().Undone(in) {
		t.Errorf("%v: a way back that failed counts as done when it is asked for again", err)
	}
	for i, none := range []error{witness.ErrNone, journal.ErrUnknownEpoch} {
		w.err = fmt.Errorf("files: back: %w", none)
		if notes, err := f.RollBack(t.Context(), 4, fmt.Sprint("d", i), job.ConflictLeave); err != nil || len(notes) != 1 || !strings.Contains(notes[0].Text, "/data/run on n1") || f.Driver().Undone(in) {
			t.Errorf("%v: %q, %v", none, notes, err)
		}
	}
}

// Without a lease nobody touches the files: other pods may have begun with them. A pod whose
// first lease is on its way gets it.
func TestBackNeedsALease(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		w := &fake{adrift: true}
		f := newFiles(t, w, job.FilesUndo)
		if _, err := f.RollBack(t.Context(), 4, "c1", job.ConflictLeave); !errors.Is(err, podapi.ErrRetry) || len(w.orders) > 0 {
			t.Errorf("%v, after %q", err, w.orders)
		}
		var leased atomic.Bool
		f.cfg.Leased = leased.Load
		time.AfterFunc(20*time.Millisecond, func() { leased.Store(true) })
		if _, err := f.RollBack(t.Context(), 4, "c1", job.ConflictLeave); err != nil || len(w.orders) != 1 {
			t.Errorf("%v, after %q", err, w.orders)
		}
	})
}

// A removal that takes long is neither cut short nor begun anew. While another pod puts files
// back it waits.
func TestLongRemoval(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		w, begun, asked := &fake{}, time.Now(), 1
		f := newFiles(t, w, job.FilesUndo)
		f.cfg.Witness = func(ctx context.Context, o witness.Order) (witness.Answer, error) {
			if time.Since(begun) < 10*time.Second {
				return witness.Answer{}, fmt.Errorf("files: end: %w", journal.ErrPlaying)
			}
			time.Sleep(time.Minute)
			return w.order(ctx, o)
		}
		for errors.Is(f.Final(t.Context()), podapi.ErrRetry) {
			asked++
		}
		if took := time.Since(begun); took != 70*time.Second || asked < 2 || !slices.Equal(w.orders, []string{"end 0"}) {
			t.Errorf("removed after %v and %d requests: %q", took, asked, w.orders)
		}
	})
}

// Where files are missing that were kept, or that every job has, the user hears that the result
// may be wrong. A pod that comes to a node which never had such files is no reason.
func TestLostJournal(t *testing.T) {
	for name, c := range map[string]struct {
		first bool
		begun job.Epoch
		bad   bool
	}{
		"new pod":                   {},
		"new pod, with later files": {begun: 5},
		"survivor":                  {begun: 3, bad: true},
		"first pod":                 {first: true, bad: true},
	} {
		w := &fake{}
		f := newFiles(t, w, job.FilesUndo)
		f.cfg.First = c.first
		if c.begun > 0 {
			if _, err := f.Driver().Begin(t.Context(), c.begun, c.begun, nil); err != nil {
				t.Fatal(err)
			}
		}
		w.err = fmt.Errorf("files: back: %w", journal.ErrUnknownEpoch)
		notes, err := f.RollBack(t.Context(), 4, "c1", job.ConflictLeave)
		if err != nil || len(notes) != 1 || (notes[0].Kind == job.NoteDirectory) != c.bad || !strings.Contains(notes[0].Text, "/data/run") {
			t.Errorf("%s: %q, %v", name, notes, err)
		}
	}
}

package journal

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal/internal/record"
)

// find opens the journals of a rig as another process does.
func (r *rig) find() *Journal {
	r.Helper()
	j, err := Find(Config{Dirs: []string{r.dir}, Key: "test"})
	r.ok(err)
	r.Cleanup(func() { _ = j.Close() })
	return j
}

// beginNext begins an epoch under the next number.
func (r *rig) beginNext(j *Journal) job.Epoch {
	r.Helper()
	e, err := j.Next()
	r.ok(err)
	_, err = j.Begin(r.Context(), e, 0, nil)
	r.ok(err)
	return e
}

// TestEpochsOfOthers: who notes changes learns at once that another process began an epoch,
// or went back to one.
func TestEpochsOfOthers(t *testing.T) {
	r := newRig(t)
	r.create("a", "before")
	var epochs []job.Epoch
	var want []map[string]string
	for i := range 3 {
		other := r.find()
		epochs, want = append(epochs, r.beginNext(other)), append(want, snapshot(t, r.dir))
		r.ok(other.Close())
		r.create("a", fmt.Sprint("after", i))
		r.create(fmt.Sprint("b", i), "new")
	}
	for i, at := range []int{2, 2, 0, 0} {
		other := r.find()
		notes, err := other.Back(t.Context(), epochs[at], fmt.Sprint(i))
		if err != nil || len(notes) > 0 {
			t.Fatal(notes, err)
		}
		same(t, want[at], snapshot(t, r.dir))
		r.patch("a", "again")
		r.unlink("a")
		r.create("c", "new")
	}
	if e := r.beginNext(r.find()); e <= epochs[2] {
		t.Errorf("epoch %d after %d: the number was given before", e, epochs)
	}
}

func TestFind(t *testing.T) {
	r := newRig(t)
	if !r.j.Alone() {
		t.Error("somebody else has the journals open")
	}
	other := r.find()
	if r.j.Alone() || other.Alone() {
		t.Error("the other one is not seen")
	}
	r.ok(other.Close())
	if !r.j.Alone() {
		t.Error("the other one is gone")
	}
	if _, err := Find(Config{Dirs: []string{r.dir}, Key: "none"}); !errors.Is(err, fs.ErrNotExist) {
		t.Error(err)
	}
	if left, _ := filepath.Glob(filepath.Join(r.dir, "..", record.PlacePrefix+"none")); len(left) > 0 {
		t.Errorf("made %v", left)
	}
}

// TestPrune: a journal stays as long as an image needs it, or one that is older.
func TestPrune(t *testing.T) {
	r := newRig(t)
	images := t.TempDir()
	exists := func(image string) bool { _, err := os.Stat(image); return err == nil }
	var epochs []job.Epoch
	take := func(name string) {
		t.Helper()
		e := r.beginNext(r.j)
		r.ok(r.j.Tie(e, filepath.Join(images, name)))
		r.ok(os.WriteFile(filepath.Join(images, name), nil, 0o600))
		epochs = append(epochs, e)
	}
	wantFrom := func(first int) {
		t.Helper()
		r.ok(r.j.Prune(exists))
		for i, e := range epochs {
			if r.j.Has(e) != (i >= first) {
				t.Errorf("epoch %d of %d: %v", i, len(epochs), r.j.Has(e))
			}
		}
	}
	for _, name := range []string{"1", "2", "3"} {
		take(name)
	}
	wantFrom(0)
	r.ok(os.Remove(filepath.Join(images, "2")))
	wantFrom(0)
	r.ok(os.Remove(filepath.Join(images, "1")))
	wantFrom(2)
	take("3") // its directory was removed and made anew
	wantFrom(3)
	r.ok(os.RemoveAll(images))
	wantFrom(3)
}

// TestAbandonedEpoch is one that only one of two pods began.
func TestAbandonedEpoch(t *testing.T) {
	for _, remote := range []bool{false, true} {
		r := newRig(t)
		a, b := r.j, journalOf(t, r.dir)
		a.Volumes[0].Store.Remote, b.Volumes[0].Store.Remote = remote, remote
		r.create("f", "before")
		r.create("g", "before")
		for _, j := range []*Journal{a, b} {
			r.j = j
			r.begin(2)
		}
		want := snapshot(t, r.dir)
		r.create("f", "after")
		r.j = a
		r.create("f", "after")
		r.j = b
		r.begin(3)
		r.patch("f", "b")
		r.patch("g", "b")
		r.j = a
		r.patch("f", "a")
		r.patch("g", "a")
		r.unlink("g")
		r.back(2, "x")
		same(t, want, snapshot(t, r.dir))
		if _, err := b.Begin(t.Context(), 1, 0, nil); !errors.Is(err, record.ErrLate) {
			t.Errorf("an epoch before the newest: %v", err)
		}
	}
}

// TestEpochDuringCopy begins while a file is copied for the epoch before, and changes it.
func TestEpochDuringCopy(t *testing.T) {
	r := newRig(t)
	a, b := r.j, journalOf(t, r.dir)
	r.create("f", "before")
	r.begin(2)
	want := snapshot(t, r.dir)
	other, done := &rig{t, r.dir, b}, make(chan struct{})
	a.Env.Quick = -1
	a.Volumes[0].Store.NeedsBlocks()
	r.mkdir("first")
	r.whileCopying(func() { r.patch("f", "a") }, func() {
		go func() {
			defer close(done)
			other.begin(3)
			other.patch("f", "x")
		}()
		time.Sleep(50 * time.Millisecond)
	})
	<-done
	r.back(2, "x")
	same(t, want, snapshot(t, r.dir))
}

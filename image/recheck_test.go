package image

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/test/formattest"
)

// rot damages the second page of a file as a disk does: its times stay.
func rot(t *testing.T, d *JobDir, path ...string) {
	t.Helper()
	f, err := os.OpenFile(filepath.Join(d.Path(), filepath.Join(path...)), os.O_WRONLY, 0)
	formattest.Must(t, err)
	st, err := f.Stat()
	formattest.Must(t, err)
	_, err = f.WriteAt([]byte("rot!"), 2*pageSize)
	formattest.Must(t, err, f.Close(), os.Chtimes(f.Name(), st.ModTime(), st.ModTime()))
}

// An ordinary image is read whole. The windows of a very large one soon cover it, whichever epochs a holder gets.
func TestWindows(t *testing.T) {
	const total = 400 << 30
	for size, want := range map[int64]int64{90 << 20: 90 << 20, 4 << 30: 4 << 30, 16 << 30: 4 << 30, total: total / 8} {
		if got := min(windowOf(1, recheckBytes, size).bytes, size); got != want {
			t.Errorf("%d of %d bytes are read at each epoch, want %d", got, size, want)
		}
	}
	for stride := range job.Epoch(30) {
		epochs := job.Epoch(150)
		if stride == 0 {
			epochs = 13
		}
		var starts []int64
		for n := range epochs {
			starts = append(starts, windowOf(7+n*(stride+1), recheckBytes, total).start)
		}
		slices.Sort(starts)
		for i, start := range append(starts[1:], starts[0]+total) {
			if gap := start - starts[i]; gap > windowOf(1, recheckBytes, total).bytes {
				t.Fatalf("with every %d. epoch, %d bytes are left out", stride+1, gap)
			}
		}
	}
	w := window{start: 90, bytes: 20, total: 100}
	for at, want := range map[int64]bool{0: true, 9: true, 10: false, 85: false, 86: true, 95: true} {
		if w.overlaps(at, 5) != want {
			t.Errorf("5 bytes at %d: want %v", at, want)
		}
	}
}

func TestVerifierReadsSharedFilesAgain(t *testing.T) {
	for name, verify := range map[string]func(*Verifier, *Reader) error{
		"all":    func(v *Verifier, r *Reader) error { return v.Verify(t.Context(), r, 1) },
		"urgent": func(v *Verifier, r *Reader) error { return v.VerifyShared(t.Context(), r, 1) },
	} {
		d, v := testDir(t), new(Verifier)
		twoEpochs(t, d)
		older, err := d.Open(3, 2)
		newer, nerr := d.Open(4, 2)
		formattest.Must(t, err, nerr)
		formattest.Must(t, v.Verify(t.Context(), older, 1), verify(v, newer))
		rot(t, d, "3/pod2", ProcessFile(5, 3))
		if err := verify(v, newer); !errors.Is(err, ErrCorrupt) {
			t.Errorf("%s: %v", name, err)
		}
		formattest.Must(t, older.Close(), newer.Close())
	}
}

// rottenCopy returns a holder of epochs 3 and 4, and another one with a damaged epoch 3.
func rottenCopy(t *testing.T) (from, to *JobDir, m model, w job.Written) {
	t.Helper()
	from, to = testDir(t), testDir(t)
	m, w = twoEpochs(t, from)
	older, err := from.Summary(3, 2)
	formattest.Must(t, err)
	_, err = from.Copy(t.Context(), to, 3, 2, older.Written(), CopyOptions{})
	formattest.Must(t, err, older.Close())
	rot(t, to, "3/pod2", ProcessFile(5, 3))
	return from, to, m, w
}

func TestCopyHealsAllEpochs(t *testing.T) {
	from, to, m, w := rottenCopy(t)
	_, err := from.Copy(t.Context(), to, 4, 2, w, CopyOptions{})
	formattest.Must(t, err, checkModel(to, 4, 2, m), fullCheck(to, testID))
}

// Without an intact file to heal it with, the damaged image is no copy any more.
func TestUnhealedImageIsSetAside(t *testing.T) {
	from, to, _, w := rottenCopy(t)
	r, err := to.Receive(4, 2, w)
	formattest.Must(t, err)
	r.Recheck()
	f, err := from.OpenFile(4, 2, ManifestName)
	formattest.Must(t, err)
	formattest.Must(t, r.File(t.Context(), ManifestName, f), f.Close(), r.Abort())
	if _, err := to.Open(3, 2); !errors.Is(err, os.ErrNotExist) || !slices.Equal(r.Spoiled(), []job.Epoch{3}) {
		t.Errorf("spoiled: %v; open: %v", r.Spoiled(), err)
	}
}

// Damage that a receiver finds at its source is looked for there at the next epoch, wherever the window is.
func TestDamagedSourceIsSuspected(t *testing.T) {
	from := testDir(t)
	_, w := twoEpochs(t, from)
	rot(t, from, "3/pod2", ProcessFile(5, 3))
	path := filepath.Join(from.Path(), "3/pod2", ProcessFile(5, 3))
	formattest.Must(t, os.Chtimes(path, time.Time{}, time.Unix(1, 0)))
	_, err := from.Copy(t.Context(), testDir(t), 4, 2, w, CopyOptions{})
	if st, serr := os.Stat(path); !errors.Is(err, ErrCorrupt) || serr != nil || st.ModTime().Unix() == 1 {
		t.Errorf("%v; the file is not marked as modified: %v", err, serr)
	}
}

func TestDamagedHelperInSharedDirectory(t *testing.T) {
	_, h := helperProgram()
	node, shared, name := testDir(t), testDir(t), helperPart(h.Copy).name()
	save := func(e job.Epoch) {
		for pod := range job.PodIndex(2) {
			_, err := node.Copy(t.Context(), shared, e, pod, writeWithHelper(t, node, e, pod), CopyOptions{})
			formattest.Must(t, err)
		}
	}
	save(1)
	rot(t, shared, name)
	save(2)
	for pod := range job.PodIndex(2) {
		wantHelper(t, shared, 1, pod)
		wantHelper(t, shared, 2, pod)
	}
	wantCopies(t, shared, 1)

	// After the last epoch nothing can heal it. The image does without.
	if shared.DropDamagedHelpers(t.Context(), 2, 0) {
		t.Error("an intact copy was dropped")
	}
	rot(t, shared, name)
	if !shared.DropDamagedHelpers(t.Context(), 2, 0) {
		t.Error("the damaged copy stays")
	}
	r, err := shared.Open(2, 0)
	formattest.Must(t, err)
	formattest.Must(t, r.Verify(t.Context(), 1), r.Close())
}

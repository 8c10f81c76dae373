package journal

import (
	"maps"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/journal/internal/record"
)

// withBlocks returns a rig in whose first epoch a block was kept of a file that is too large to
// be copied, and how things were. The samples of the file do not show the change.
func withBlocks(t *testing.T) (*rig, updated, map[string]string) {
	t.Helper()
	r := newRig(t)
	r.realBlocks()
	r.create("a", noise(record.LargestAtEpoch+1))
	f := r.update("a")
	r.begin(1, f.writer())
	want := snapshot(t, r.dir)
	f.write(70000, "first")
	return r, f, want
}

// another returns another node with the same directory.
func (r *rig) another() *rig {
	other := &rig{r.T, r.dir, journalOf(r.T, r.dir)}
	other.realBlocks()
	return other
}

// TestEpochOfOneNode: a checkpoint was given up before the node that has the file open began it.
func TestEpochOfOneNode(t *testing.T) {
	r, f, want := withBlocks(t)
	v := r.j.Volumes[0]
	f.write(0, "before")
	r.another().begin(2)
	f.write(0, strings.Repeat("x", record.LargestAtEpoch+1))
	if all, err := v.Store.Epochs(); err != nil || len(all) != 2 {
		t.Fatal(all, err)
	}
	r.silently(1, "a", want)
}

// TestKilledOverALoss ends a node at every step of giving blocks up.
func TestKilledOverALoss(t *testing.T) {
	for at, killed := 1, true; killed; at++ {
		r, _, want := withBlocks(t)
		dying := r.another()
		g, kill := dying.update("a"), killAt(at)
		dying.j.Env.Disk.Before = func(op string) error { err := kill(op); killed = err != nil; return err }
		_ = dying.j.NoteUnannounced(g.fd) // its program dies with it
		if notes := r.back(1, "a"); len(notes) == 0 && !maps.Equal(want, snapshot(t, r.dir)) {
			t.Fatalf("killed at step %d: the file neither goes back nor is named", at)
		}
	}
}

// TestRoomForTheLoss is a disk that has room for the record only when the blocks are gone.
func TestRoomForTheLoss(t *testing.T) {
	r, f, _ := withBlocks(t)
	full := true
	r.j.Env.Disk.Before = func(op string) error {
		if full = full && op != "unlink"; full {
			return unix.ENOSPC
		}
		return nil
	}
	f.write(140000, "not kept")
	if notes := r.another().back(1, "a"); len(notes) != 1 || !strings.Contains(notes[0], "no space left") {
		t.Errorf("notes: %q", notes)
	}
}

// TestEmptiedAndDuplicated: when all blocks are kept, writes need not be seen.
func TestEmptiedAndDuplicated(t *testing.T) {
	r, f, want := withBlocks(t)
	f.cut(0)
	r.ok(r.j.NoteUnannounced(f.fd))
	_, err := unix.Pwrite(f.fd, []byte("unseen"), 0)
	r.ok(err)
	r.j.Suspect(func() []Writer { return []Writer{{File: procfs.OwnFD(f.fd), Update: true}} })
	r.silently(1, "a", want)
}

// TestLossOfALaterEpoch is named on every way back, also after one that was killed, unless the
// earlier epoch has all of the file.
func TestLossOfALaterEpoch(t *testing.T) {
	lose := func(r *rig, f updated) {
		r.begin(2, f.writer())
		r.begin(3, f.writer())
		r.ok(r.j.NoteUnannounced(f.fd))
		_, err := unix.Pwrite(f.fd, []byte("unseen"), 140000)
		r.ok(err)
		r.j.Volumes[0].Store.Report.Take()
	}
	for at, killed := 1, true; killed; at++ {
		r, f, _ := withBlocks(t)
		lose(r, f)
		dying := r.another()
		dying.j.Env.Disk.Before = killAt(at)
		_, err := dying.j.Back(t.Context(), 1, "first")
		killed = err != nil
		if notes := r.back(1, "second"); len(notes) != 1 || !strings.Contains(notes[0], "/work/a could not be kept") {
			t.Fatalf("killed at step %d: %q", at, notes)
		}
	}
	r, f, want := withBlocks(t)
	f.write(0, strings.Repeat("x", record.LargestAtEpoch+1))
	lose(r, f)
	r.back(1, "first")
	r.silently(1, "second", want)
}

package journal

import (
	"path/filepath"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// whileCopying calls meanwhile in the middle of the first copy that change makes.
func (r *rig) whileCopying(change, meanwhile func()) {
	var copying atomic.Bool
	r.j.Volumes[0].Store.Cloneless.Store(true)
	r.j.Env.Disk.Before = func(op string) error {
		if op == "create" && copying.CompareAndSwap(false, true) {
			meanwhile()
		}
		return nil
	}
	change()
	if r.j.Env.Disk.Before = nil; !copying.Load() {
		r.Error("nothing was copied")
	}
}

// TestOpenedByAllRanks is a large file that one node copies while another one opens it, too:
// that one waits, and nobody else does.
func TestOpenedByAllRanks(t *testing.T) {
	r := newRig(t)
	other := &rig{t, r.dir, journalOf(t, r.dir)}
	r.create("large", "contents")
	r.begin(1)
	want := snapshot(t, r.dir)
	r.j.Env.Quick, other.j.Env.Quick = 0, 0
	r.mkdir("first")
	r.ok(r.j.Chmod(r.at("large"), 0o600, 0))
	r.j.Volumes[0].Store.NeedsBlocks()
	done := make(chan struct{})
	r.whileCopying(func() { r.patch("large", "x") }, func() {
		go func() {
			defer close(done)
			other.patch("large", "yy")
		}()
		other.mkdir("other")
		select {
		case <-done:
			t.Error("the other node has changed the file during the copy")
		case <-time.After(50 * time.Millisecond):
		}
	})
	<-done
	r.ok(other.j.Flush(t.Context(), noWriters))
	r.back(1, "a")
	same(t, want, snapshot(t, r.dir))
}

// TestRemovedAndCut is a large file that is cut after its last name went: only the program that
// cuts it waits for the copy.
func TestRemovedAndCut(t *testing.T) {
	r := newRig(t)
	r.create("a", "contents")
	fd, err := unix.Open(filepath.Join(r.dir, "a"), unix.O_RDWR, 0)
	r.ok(err)
	defer func() { _ = unix.Close(fd) }()
	r.begin(1)
	want := snapshot(t, r.dir)
	r.unlink("a")
	r.j.Env.Quick = 0
	r.whileCopying(func() { r.ok(r.j.NoteFile(fd, Contents)) }, func() { r.mkdir("other") })
	r.ok(unix.Ftruncate(fd, 0))
	r.back(1, "a")
	same(t, want, snapshot(t, r.dir))
}

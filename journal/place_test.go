package journal

import (
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel/procfs"
)

// TestPlaceIsGone: somebody removed the journals, and there is no new place for them, until
// there is.
func TestPlaceIsGone(t *testing.T) {
	r := newRig(t)
	r.create("a", "before")
	r.begin(1)
	v := r.j.Volumes[0]
	r.ok(os.RemoveAll(v.Store.Place.Path))
	r.j.Env.Disk.Before = func(op string) error {
		if op == "mkdir" {
			return unix.EROFS
		}
		return nil
	}
	if _, err := r.j.Begin(t.Context(), 2, 0, nil); err == nil {
		t.Fatal("there is no place")
	}
	r.create("b", "the program goes on")

	fd, err := unix.Open(filepath.Join(r.dir, "a"), unix.O_RDWR, 0)
	r.ok(err)
	defer func() { _ = unix.Close(fd) }()
	v.Store.Remote = true
	if notes, err := r.j.KeepWriters(t.Context(), []Writer{{File: procfs.OwnFD(fd), Update: true}}); err != nil || len(notes) > 0 {
		t.Errorf("%q %v", notes, err)
	}
	r.j.Env.Disk.Before = nil
	r.begin(3)
	want := snapshot(t, r.dir)
	r.create("a", "after")
	r.back(3, "a")
	same(t, want, snapshot(t, r.dir))
}

package journal

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/job"
)

// TestNoRoomForTheLoss is a disk that has no room for a copy, nor for the note about that.
func TestNoRoomForTheLoss(t *testing.T) {
	r := newRig(t)
	r.create("a", "contents")
	r.begin(1)
	r.ok(r.j.Note(r.at("a"), Attributes))
	r.j.Env.Quick = 0
	steps := 0
	r.j.Env.Disk.Before = func(op string) error {
		if steps++; steps > 100 {
			t.Fatal("the call never ends")
		}
		if op == "create" || op == "symlink" {
			return unix.ENOSPC
		}
		return nil
	}
	r.patch("a", "x")
	v := r.j.Volumes[0]
	if told := v.Store.Report.Take(); len(told) != 1 {
		t.Errorf("told: %q", told)
	}
	for i := range 5000 {
		v.Store.Report.Tell(fmt.Sprint(i))
	}
	if n := len(v.Store.Report.Take()); n > 1001 {
		t.Errorf("%d lines", n)
	}
}

// TestNoRoomForTheFile is a disk on which the old version cannot be moved into the journal: the
// new one is all there is, also where there is no room for a record of that.
func TestNoRoomForTheFile(t *testing.T) {
	for _, full := range [][]string{{"link", "rename"}, {"link", "rename", "symlink"}} {
		r := newRig(t)
		r.create("a", "old")
		r.begin(1)
		r.ok(r.j.Note(r.at("a"), Attributes))
		r.j.Env.Disk.Before = func(op string) error {
			if slices.Contains(full, op) {
				return unix.ENOSPC
			}
			return nil
		}
		r.unlink("a")
		r.j.Env.Disk.Before = nil
		r.create("a", "new")
		r.back(1, "a")
		all, err := filepath.Glob(filepath.Join(r.dir, "a*"))
		if len(all) != 1 {
			t.Fatalf("without %q there are %q: %v", full, all, err)
		}
		if b, err := os.ReadFile(all[0]); string(b) != "new" {
			t.Errorf("%q: %v", b, err)
		}
	}
}

// TestRoomBesideTheStubborn finds something in the trash that cannot be removed.
func TestRoomBesideTheStubborn(t *testing.T) {
	r := newRig(t)
	r.begin(1)
	r.begin(2)
	v := r.j.Volumes[0]
	v.Store.Oldest = 2
	r.create("stubborn", "")
	r.ok(v.Store.Discard(unix.AT_FDCWD, r.dir+"/stubborn"))
	refused := false
	r.j.Env.Disk.Before = func(op string) error {
		if op == "unlink" && !refused {
			refused = true
			return unix.EIO
		}
		return nil
	}
	if !v.Store.Space.MakeRoom() || v.Store.Has(1) {
		t.Error("an epoch that nobody needs takes room")
	}
}

// TestDropOnAFullDisk: what only a checkpoint outside of the cluster needs goes before the job
// itself has no room.
func TestDropOnAFullDisk(t *testing.T) {
	r := newRig(t)
	for e := job.Epoch(1); e <= 4; e++ {
		if _, err := r.j.Begin(t.Context(), e, max(1, e-1), nil); err != nil {
			t.Fatal(err)
		}
	}
	kept := func(want ...job.Epoch) {
		t.Helper()
		r.ok(r.j.Drop(1))
		if all, err := r.j.Volumes[0].Store.Epochs(); err != nil || !slices.Equal(all, want) {
			t.Errorf("epochs %v, want %v: %v", all, want, err)
		}
	}
	if !r.j.Volumes[0].Store.Space.NearlyFull() { // the test's own disk may be
		kept(1, 2, 3, 4)
	}
	r.limit(r.j, 1<<20, 0)
	r.ok(os.WriteFile(r.dir+"/other", make([]byte, 1<<20), 0o600))
	kept(3, 4)
}

package journal

import (
	"os"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/files/aside"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal/internal/outside"
	"github.com/lampause/lampause/journal/internal/vfs"
)

func TestRewrittenOutside(t *testing.T) {
	const none = "no file"
	large := strings.Repeat("x", outside.LargestCopy+1)
	write := func(r *rig, name, text string) { r.ok(os.WriteFile(name, []byte(text), 0o600)) }
	rewrite := func(r *rig, name string) {
		r.j.NoteOutside(name, OutsideReplace)
		write(r, name, "2")
	}
	remove := func(r *rig, name string) {
		r.j.NoteOutside(name, OutsideRemove)
		r.ok(os.Remove(name))
	}
	open := func(r *rig, name string, flags int) *os.File {
		fd, _ := r.j.OpenOutside(At{Dir: unix.AT_FDCWD, Name: name}, name, flags, 0o600, true)
		return os.NewFile(uintptr(fd), name)
	}
	for name, c := range map[string]struct {
		before          string
		do              func(r *rig, name string)
		want            string
		findings, items int
	}{
		"twice": {"1", func(r *rig, n string) { rewrite(r, n); rewrite(r, n) }, "1", 0, 1},
		"same":  {"2", rewrite, "2", 0, 0},
		"new":   {none, rewrite, none, 0, 1},
		"large": {large, rewrite, "2", 1, 0},
		"in two epochs": {"1", func(r *rig, n string) {
			rewrite(r, n)
			r.begin(2)
			rewrite(r, n)
		}, "1", 0, 1},
		"appended first": {"1", func(r *rig, n string) {
			_, _ = r.j.OpenOutside(At{}, n, unix.O_WRONLY|unix.O_APPEND, 0, false)
			write(r, n, "1 more")
			rewrite(r, n)
		}, "1", 0, 1},
		"touched": {none, func(r *rig, n string) { r.ok(open(r, n, unix.O_WRONLY|unix.O_CREAT).Close()) }, none, 0, 0},
		"a lock that is open": {none, func(r *rig, n string) {
			f := open(r, n, unix.O_WRONLY|unix.O_CREAT)
			r.Cleanup(func() { _ = f.Close() })
		}, "", 0, 0},
		"awaited, and made by the user": {none, func(r *rig, n string) { open(r, n, unix.O_RDWR); write(r, n, "") }, "", 0, 0},
		"removed, and made by the user": {"", func(r *rig, n string) {
			r.j.NoteOutside(n, OutsideRemove)
			r.ok(os.Remove(n))
			write(r, n, "user")
		}, "user", 0, 0},
		"by mv from another file system": {"1", func(r *rig, n string) {
			r.j.NoteOutside(n, OutsideRemove)
			r.ok(os.Remove(n))
			r.ok(open(r, n, unix.O_WRONLY|unix.O_CREAT|unix.O_EXCL).Close())
			write(r, n, "2")
		}, "1", 0, 1},
		"appended by anybody and removed": {"1", func(r *rig, n string) {
			_, _ = r.j.OpenOutside(At{}, n, unix.O_WRONLY|unix.O_APPEND, 0, false)
			write(r, n, "1 job user")
			remove(r, n)
		}, none, 1, 0},
		"removed":           {"1", remove, "1", 0, 0},
		"empty and removed": {"", remove, "", 0, 0},
		"large and removed": {large, remove, none, 1, 0},
		"a large input copied there and removed": {none, func(r *rig, n string) {
			write(r, n+".in", large)
			rewrite(r, n)
			r.j.NoteOutside(n+".in", OutsideRemove)
			r.ok(os.Remove(n + ".in"))
		}, "2", 1, 0},
		"an input moved there": {none, func(r *rig, n string) {
			write(r, n+".in", "input")
			r.j.NoteOutside(n+".in", OutsideMove)
			r.j.NoteOutside(n, OutsideReplace)
			r.ok(os.Rename(n+".in", n))
		}, "input", 1, 0},
	} {
		t.Run(name, func(t *testing.T) {
			r, file := newRig(t), t.TempDir()+"/state"
			if c.before != none {
				write(r, file, c.before)
			}
			r.begin(1)
			c.do(r, file)
			for _, claim := range []string{"first", "second"} {
				notes, err := r.j.RollBack(t.Context(), 1, claim, job.ConflictLeave)
				r.ok(err)
				got, err := os.ReadFile(file)
				if vfs.Absent(err) {
					got = []byte(none)
				}
				items, err := aside.ListAll(AsideDirs(r.j.Config))
				if r.ok(err); string(got) != c.want || len(notes) != c.findings || len(items) != c.items {
					t.Errorf("%s rollback: %.20q, want %q; notes %q; set aside %v", claim, got, c.want, notes, items)
				}
			}
		})
	}
}

// A covered file that was first mapped at a later epoch is rolled back by the journal alone.
func TestMappedAtALaterEpoch(t *testing.T) {
	r := newRig(t)
	r.create("table", "1")
	r.begin(1)
	want := snapshot(t, r.dir)
	r.patch("table", "2")
	r.begin(2, Writer{File: r.at("table").Name, Update: true, Map: true, Imaged: true})
	r.patch("table", "33")
	r.silently(1, "first", want)
}

// A failed job is not resumed without these files.
func TestRemovedOutside(t *testing.T) {
	r, dir := newRig(t), t.TempDir()
	r.begin(1)
	for name, size := range map[string]int{dir + "/small": 1, dir + "/large": outside.LargestCopy + 1} {
		r.ok(os.WriteFile(name, make([]byte, size), 0o600))
		r.j.NoteOutside(name, OutsideRemove)
		r.ok(os.Remove(name))
	}
	if got, err := RemovedOutside(r.j.Config, 1); err != nil || !slices.Equal(got, []string{dir + "/large"}) {
		t.Error(got, err)
	}
}

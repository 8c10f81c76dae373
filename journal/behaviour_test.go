package journal

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/journal/internal/record"
)

// TestOneNodePlays has two nodes return with one claim, and then with another.
func TestOneNodePlays(t *testing.T) {
	r := newRig(t)
	r.create("a", "a")
	r.begin(1)
	want := snapshot(t, r.dir)
	r.unlink("a")
	var steps [2]int
	var wg sync.WaitGroup
	for i := range steps {
		j := journalOf(t, r.dir)
		j.Env.Disk.Before = func(op string) error {
			if op == "rename" {
				steps[i]++
			}
			return nil
		}
		wg.Go(func() {
			if _, err := j.Back(context.Background(), 1, "x"); err != nil {
				t.Error(err)
			}
			j.AwaitBackground()
		})
	}
	wg.Wait()
	if (steps[0] == 0) == (steps[1] == 0) {
		t.Errorf("steps of the two nodes: %d", steps)
	}
	same(t, want, snapshot(t, r.dir))
	r.create("a", "b")
	r.back(1, "x") // the claim is taken
	if b, err := os.ReadFile(filepath.Join(r.dir, "a")); string(b) != "b" {
		t.Errorf("%q, %v: a claim was taken twice", b, err)
	}
	r.back(1, "y")
	same(t, want, snapshot(t, r.dir))
}

func TestUnknownEpoch(t *testing.T) {
	r := newRig(t)
	for _, e := range []uint64{1, 2, 3} {
		r.begin(e)
	}
	r.ok(r.j.Drop(3))
	r.back(3, "a")
	for _, e := range []uint64{1, 2, 4} {
		if _, err := r.j.Back(t.Context(), epochOf(e), "b"); !errors.Is(err, ErrUnknownEpoch) {
			t.Errorf("back to epoch %d: %v", e, err)
		}
	}
}

// TestSameClaim is asked again, as its answer was lost.
func TestSameClaim(t *testing.T) {
	r := newRig(t)
	r.create("a", "a")
	r.begin(1)
	want := snapshot(t, r.dir)
	r.unlink("a")
	r.j.Env.Disk.Before = killAt(8)
	for range 2 {
		if _, err := r.j.Back(t.Context(), 1, "a"); !errors.Is(err, errKilled) {
			t.Fatal(err)
		}
		r.j.Env.Disk.Before = nil
	}
	r.back(1, "b")
	same(t, want, snapshot(t, r.dir))
}

// TestFormerLife has a directory on a disk of the node, which the job had left for a while.
func TestFormerLife(t *testing.T) {
	r := newRig(t)
	local := filepath.Join(mountTmpfs(t, "size=8m"), "local")
	r.ok(os.Mkdir(local, 0o755))
	r.j = journalOf(t, r.dir, local)
	r.create("a", "a")
	r.begin(1)
	here := slices.IndexFunc(r.j.Volumes, func(v *record.Volume) bool { return v.Store.Covers(local) })
	away := r.j.Volumes[1-here]
	r.ok(away.Begin(t.Context(), 2, r.j.Stores))
	want := snapshot(t, r.dir)
	r.unlink("a")
	r.ok(os.WriteFile(filepath.Join(local, "b"), nil, 0o600))
	notes := r.back(2, "x")
	if len(notes) != 1 || !strings.HasPrefix(notes[0], "files in "+local+" stay as they are") {
		t.Errorf("notes: %q", notes)
	}
	same(t, want, snapshot(t, r.dir))
	if all, err := r.j.Volumes[here].Store.Epochs(); err != nil || len(all) > 0 {
		t.Errorf("what was noted in the former life is still there: %d %v", all, err)
	}
}

// TestWriters are files that are open at an epoch: nobody announces what is written to them.
func TestWriters(t *testing.T) {
	for _, remote := range []bool{false, true} {
		r := newRig(t)
		r.j.Volumes[0].Store.Remote = remote
		large := strings.Repeat("x", record.LargestAtEpoch+1)
		var open []*os.File
		var w []Writer
		for _, f := range []struct {
			name, text string
			flags      int
		}{{"log", large, unix.O_WRONLY | unix.O_APPEND}, {"seq", large, unix.O_WRONLY}, {"small", "small", unix.O_RDWR}, {"large", large, unix.O_RDWR}} {
			r.create(f.name, f.text)
			o, err := os.OpenFile(filepath.Join(r.dir, f.name), f.flags, 0)
			r.ok(err)
			defer func() { _ = o.Close() }()
			if f.name == "seq" {
				_, err = o.Seek(0, 2)
				r.ok(err)
			}
			open = append(open, o)
			w = append(w, Writer{File: procfs.OwnFD(int(o.Fd())), Append: f.flags&unix.O_APPEND != 0, Update: f.flags&unix.O_RDWR != 0})
		}
		notes, err := r.j.Begin(t.Context(), 1, 0, w)
		r.ok(err)
		if len(notes) != 1 || !strings.Contains(notes[0], "/large (") || !strings.HasSuffix(notes[0], "is too large to be kept at each checkpoint: what is changed in place stays") {
			t.Errorf("notes: %q", notes)
		}
		want := snapshot(t, r.dir)
		for _, o := range open {
			_, err := o.WriteString("more")
			r.ok(err)
		}
		if notes := r.back(1, "a"); len(notes) != 1 {
			t.Errorf("notes of the way back: %q", notes)
		}
		got := snapshot(t, r.dir)
		delete(want, "large")
		delete(got, "large")
		same(t, want, got)
	}
}

// TestBorder moves files into the directory and out of it.
func TestBorder(t *testing.T) {
	parent := t.TempDir()
	r := newRigIn(t, parent)
	r.ok(os.WriteFile(filepath.Join(parent, "input"), []byte("in"), 0o644))
	r.ok(os.Mkdir(filepath.Join(parent, "archive"), 0o755))
	r.create("result", "out")
	r.mkdir("d")
	r.create("d/f", "f")
	r.begin(1)
	want := snapshot(t, parent)
	for _, claim := range []string{"a", "b"} {
		r.rename("../input", "input")
		r.add("input", "more")
		r.rename("result", "../archive/result")
		r.create("new", "new")
		r.rename("new", "../archive/new")
		r.rename("d", "../archive/d")
		r.back(1, claim)
		got := snapshot(t, parent)
		if got["archive/new"] == "" {
			t.Error("a file outside was removed")
		}
		r.ok(os.Remove(filepath.Join(parent, "archive/new")))
		for _, m := range []map[string]string{want, got} { // times of directories outside are their own
			delete(m, ".")
			delete(m, "archive")
			delete(m, "archive/new")
		}
		same(t, want, got)
	}
	if _, err := r.j.Open(At{Dir: unix.AT_FDCWD, Name: filepath.Join(parent, "other")}, unix.O_CREAT|unix.O_WRONLY, 0o644); !errors.Is(err, record.ErrOutside) {
		t.Errorf("a file outside: %v", err)
	}
}

// TestDirectoryItself removes the covered directory, or moves it, and makes another.
func TestDirectoryItself(t *testing.T) {
	for name, change := range map[string]func(r *rig){
		"removed": func(r *rig) { r.removeTree("."); r.mkdir(""); r.create("b", "new") },
		"moved":   func(r *rig) { r.rename("", "../old"); r.create("../old/a", "x"); r.mkdir(""); r.create("a", "new") },
		"gone":    func(r *rig) { r.removeTree(".") },
	} {
		t.Run(name, func(t *testing.T) {
			r := newRig(t)
			r.create("a", "a")
			r.mkdir("d")
			r.create("d/a", "a")
			r.begin(1)
			want := snapshot(t, r.dir)
			for _, claim := range []string{"a", "b"} {
				change(r)
				r.back(1, claim)
				same(t, want, snapshot(t, r.dir))
			}
		})
	}
}

// TestRemovedDirectory is one that a process is still in.
func TestRemovedDirectory(t *testing.T) {
	r := newRig(t)
	r.mkdir("d")
	r.begin(1)
	fd, err := unix.Open(filepath.Join(r.dir, "d"), unix.O_PATH, 0)
	r.ok(err)
	defer func() { _ = unix.Close(fd) }()
	r.rmdir("d")
	if _, err := r.j.Open(At{Dir: fd, Name: "a"}, unix.O_CREAT|unix.O_WRONLY, 0o644); !errors.Is(err, unix.ENOENT) {
		t.Errorf("a new file in it: %v", err)
	}
	if err := r.j.Mkdir(At{Dir: fd, Name: "a"}, 0o755); !errors.Is(err, unix.ENOENT) {
		t.Errorf("a new directory in it: %v", err)
	}
}

// TestNotes are for calls that the program makes itself.
func TestNotes(t *testing.T) {
	r := newRig(t)
	r.create("a", "contents")
	r.create("b", "b")
	r.create("c", "c")
	r.begin(1)
	want := snapshot(t, r.dir)
	f, err := os.OpenFile(filepath.Join(r.dir, "a"), os.O_RDWR, 0)
	r.ok(err)
	defer func() { _ = f.Close() }()
	r.ok(r.j.NoteFile(int(f.Fd()), Contents))
	r.ok(f.Truncate(1))
	r.ok(r.j.Note(r.at("b"), Removal))
	r.ok(os.Remove(filepath.Join(r.dir, "b")))
	r.ok(r.j.Note(r.at("socket"), Naming))
	r.ok(os.WriteFile(filepath.Join(r.dir, "socket"), nil, 0o600))
	r.ok(r.j.Note(r.at("c"), Attributes))
	r.ok(os.Chmod(filepath.Join(r.dir, "c"), 0o600))
	r.back(1, "a")
	same(t, want, snapshot(t, r.dir))
}

// TestSeveralDirectories share a place, and one that may not hold it beside it holds it.
func TestSeveralDirectories(t *testing.T) {
	parent := t.TempDir()
	var dirs []string
	for _, d := range []string{"x", "y", "x/below"} {
		d = filepath.Join(parent, d)
		if err := os.Mkdir(d, 0o755); err != nil {
			t.Fatal(err)
		}
		dirs = append(dirs, d)
	}
	r := &rig{t, parent, journalOf(t, dirs...)}
	r.j.WatchCloses(func() []Writer { return nil }) // so that nothing is set aside in parent
	if n := len(r.j.Volumes); n != 1 {
		t.Fatalf("%d places", n)
	}
	r.create("x/a", "a")
	r.begin(1)
	want := snapshot(t, parent)
	r.rename("x/a", "y/a")
	r.create("x/below/b", "b")
	r.back(1, "a")
	same(t, want, snapshot(t, parent))
}

// TestJournalsRemoved has somebody clean up in the middle of a job.
func TestJournalsRemoved(t *testing.T) {
	r := newRig(t)
	r.create("a", "a")
	r.begin(1)
	r.ok(os.RemoveAll(r.j.Volumes[0].Store.Place.Path))
	r.create("b", "b")
	r.unlink("a")
	r.j.Volumes[0].Forget()
	r.create("c", "c")
	notes, err := r.j.Begin(t.Context(), 2, 0, nil)
	if err != nil || len(notes) == 0 {
		t.Errorf("%q, %v: the user is told", notes, err)
	}
	want := snapshot(t, r.dir)
	r.add("b", "more")
	r.unlink("c")
	r.back(2, "a")
	same(t, want, snapshot(t, r.dir))
}

// TestNoExchange is a file system that cannot exchange names (NFS).
func TestNoExchange(t *testing.T) {
	r := newRig(t)
	r.mkdir("a")
	r.create("a/f", "f")
	r.mkdir("b")
	r.mkdir("b/c")
	r.mkdir("d")
	r.begin(1)
	want := snapshot(t, r.dir)
	r.j.Env.Disk.Before = func(op string) error {
		if op == "exchange" {
			return unix.EINVAL
		}
		return nil
	}
	if err := r.j.Rename(r.at("b"), r.at("b/c"), 0); err != unix.EINVAL {
		t.Errorf("into itself: %v", err)
	}
	r.rename("a", "d")
	r.back(1, "a")
	same(t, want, snapshot(t, r.dir))
}

// TestWriterOutside is a file in a directory that is closed to us.
func TestWriterOutside(t *testing.T) {
	r := newRig(t)
	closed := filepath.Join(r.dir, "..", "closed")
	r.ok(os.Mkdir(closed, 0o700))
	f, err := os.Create(filepath.Join(closed, "f"))
	r.ok(err)
	defer func() { _ = f.Close() }()
	r.ok(os.Chmod(closed, 0))
	defer func() { _ = os.Chmod(closed, 0o700) }()
	r.begin(1, Writer{File: procfs.OwnFD(int(f.Fd()))})
}

// TestRemovedFile is changed in place by a program that had it open to add to it.
func TestRemovedFile(t *testing.T) {
	r := newRig(t)
	for _, n := range []string{"a", "b", "c"} {
		r.create(n, "contents of "+n)
	}
	r.begin(1)
	want := snapshot(t, r.dir)
	var open []*os.File
	for _, n := range []string{"a", "b"} {
		f, err := os.OpenFile(filepath.Join(r.dir, n), os.O_WRONLY|os.O_APPEND, 0)
		r.ok(err)
		defer func() { _ = f.Close() }()
		open = append(open, f)
	}
	r.unlink("a")
	r.rename("c", "b")
	r.begin(2)
	for _, f := range open {
		r.ok(r.j.NoteFile(int(f.Fd()), Contents))
		r.ok(f.Truncate(2))
	}
	r.back(1, "a")
	same(t, want, snapshot(t, r.dir))
}

// TestNotedInVain has names noted for a removal that never comes, and removed later.
func TestNotedInVain(t *testing.T) {
	r := newRig(t)
	r.create("a", "a")
	r.create("b", "b")
	r.begin(1)
	r.ok(r.j.Note(r.at("a"), Removal))
	r.ok(r.j.Note(r.at("b"), Removal))
	r.begin(2)
	r.unlink("a")
	r.create("c", "c")
	r.rename("c", "b")
	r.ok(r.j.Drop(2))
	r.back(2, "a")
	for _, n := range []string{"a", "b"} {
		if text, err := os.ReadFile(filepath.Join(r.dir, n)); string(text) != n {
			t.Errorf("%s: %q %v", n, text, err)
		}
	}
}

package journal

import (
	"bytes"
	"context"
	"errors"
	"os"
	"path/filepath"
	"runtime/debug"
	"strings"
	"sync/atomic"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/journal/internal/record"
	"github.com/lampause/lampause/journal/internal/store"
	"github.com/lampause/lampause/journal/internal/vfs"
)

// TestSillyRename removes files that are open on an NFS client, which keeps each under another
// name until it is closed: that is no reason to let go of it.
func TestSillyRename(t *testing.T) {
	for name, remove := range map[string]func(r *rig){
		"removed":  func(r *rig) { r.unlink("d/a") },
		"replaced": func(r *rig) { r.create("b", "new"); r.rename("b", "d/a") },
	} {
		t.Run(name, func(t *testing.T) {
			r := newRig(t)
			r.j.Volumes[0].Store.Remote = true
			r.mkdir("d")
			r.create("d/a", "a")
			r.begin(1)
			want := snapshot(t, r.dir)
			for _, claim := range []string{"a", "b"} {
				r.mkdir("new")
				kept := filepath.Join(r.dir, "new", ".nfs0001")
				r.ok(os.Link(filepath.Join(r.dir, "d/a"), kept))
				remove(r)
				if claim == "b" {
					r.ok(os.Remove(kept))
				}
				for _, n := range r.back(1, claim) {
					t.Error(n)
				}
				same(t, want, snapshot(t, r.dir))
			}
		})
	}
}

// TestSillyAndNew has two nodes write to a new file, which is removed between their first writes. The
// second node must not take it for a file of the epoch: the first one keeps nothing of it.
func TestSillyAndNew(t *testing.T) {
	r := newRig(t)
	other := &rig{t, r.dir, journalOf(t, r.dir)}
	r.j.Volumes[0].Store.Remote, other.j.Volumes[0].Store.Remote = true, true
	r.begin(1)
	want := snapshot(t, r.dir)
	r.create("a", noise(4000))
	first, second := r.update("a"), other.update("a")
	first.write(0, "with a name")
	r.ok(os.Rename(filepath.Join(r.dir, "a"), filepath.Join(r.dir, ".nfs0001")))
	second.write(4000, "without")
	first.cut(10)
	r.silently(1, "a", want)
}

// TestOutdate: a playback changes every directory on the way to a file, even if their names stay, and
// leaves the top for all nodes to look at until the next epoch.
func TestOutdate(t *testing.T) {
	r := newRig(t)
	v := r.j.Volumes[0]
	v.Store.Remote = true
	r.mkdir("d")
	r.mkdir("d/e")
	r.create("d/e/a", "a")
	r.begin(1)
	want := snapshot(t, r.dir)
	r.add("d/e/a", "more")
	var times int
	r.j.Env.Disk.Before = func(op string) error {
		if op == "utimes" {
			times++
		}
		return nil
	}
	r.silently(1, "a", want)
	if times < 3 {
		t.Errorf("%d of 3 directories were changed", times)
	}
	r.ok(r.j.Refresh(func() []string { return []string{r.at("gone").Name, r.at("d/e/a/no").Name} }))
	for _, links := range []int{1, 0} {
		if all, err := v.Store.Links(store.RecheckPrefix); err != nil || len(all) != links {
			t.Errorf("%q, want %d (%v)", all, links, err)
		}
		r.begin(2)
	}
}

// TestAstray has a directory that another node moved, of which this one does not know: it looks
// anew, and then says that nothing leads there.
func TestAstray(t *testing.T) {
	r := newRig(t)
	v := r.j.Volumes[0]
	v.Store.Remote = true
	r.mkdir("d")
	r.mkdir("d/e")
	r.begin(1)
	r.create("a", "opens the journal")
	d, err := vfs.OpenDir(unix.AT_FDCWD, filepath.Join(r.dir, "d/e"))
	r.ok(err)
	defer d.Close()
	r.ok(os.Rename(filepath.Join(r.dir, "d/e"), filepath.Join(r.dir, "d/moved")))
	v.InEpoch(func(e *record.Epoch) {
		_, err = e.Enter(d, false)
		if !errors.Is(err, vfs.ErrMoved) {
			t.Error(err)
		}
		for errors.Is(err, vfs.ErrMoved) {
			_, err = e.Enter(d, false)
		}
	})
	r.ok(err)
	if told := v.Store.Report.Take(); len(told) != 1 || !strings.Contains(told[0], "d/e was moved on another node") {
		t.Errorf("%q", told)
	}
}

// TestFlush asks only servers, and waits no longer than told.
func TestFlush(t *testing.T) {
	r := newRig(t)
	server := make(chan struct{})
	var asked atomic.Int32
	r.j.Env.Disk.Before = func(string) error { asked.Add(1); <-server; return nil }
	r.ok(r.j.Flush(t.Context(), noWriters))
	if asked.Load() > 0 {
		t.Error("the disk is this machine's own")
	}
	r.j.Volumes[0].Store.Remote = true
	ctx, stop := context.WithCancel(t.Context())
	stop()
	if err := r.j.Flush(ctx, noWriters); !errors.Is(err, context.Canceled) {
		t.Errorf("the server does not answer: %v", err)
	}
	close(server)
	r.ok(r.j.Flush(t.Context(), noWriters))
	r.j.AwaitBackground() // for the first request, which was given up
	if n := asked.Load(); n != 2 {
		t.Errorf("asked %d times", n)
	}
}

// TestFlushInTheBackground: a slow server keeps nobody from changes, and is asked also when this
// process can open nothing more.
func TestFlushInTheBackground(t *testing.T) {
	r := newRig(t)
	r.begin(1)
	v := r.j.Volumes[0]
	v.Store.Remote = true
	server, asked := make(chan struct{}), make(chan struct{})
	r.j.Env.Disk.Before = func(op string) error {
		if op == "sync" {
			close(asked)
			<-server
		}
		return nil
	}
	place := v.Store.Place.FD
	v.Store.Place.FD = -1
	flushed := make(chan error)
	go func() { flushed <- r.j.Flush(context.WithoutCancel(t.Context()), noWriters) }()
	select {
	case <-asked:
	case err := <-flushed:
		t.Fatalf("the server was not asked: %v", err)
	}
	v.Store.Place.FD = place
	r.create("a", "changed meanwhile")
	close(server)
	r.ok(<-flushed)
}

// TestMark: the memory of a trial is a file of its own, whatever has its name, and that of
// somebody else stays.
func TestMark(t *testing.T) {
	r := newGuest(t)
	mark := filepath.Join(r.dir, record.TriedName)
	r.ok(os.Symlink("theirs", mark))
	r.ok(SetTried(r.dir, "by a test"))
	if b, err := os.ReadFile(filepath.Join(r.dir, "theirs")); string(b) != "theirs" {
		t.Errorf("a file behind a link is now %q: %v", b, err)
	}
	if info, err := os.Lstat(mark); err != nil || info.Mode() != 0o644 {
		t.Errorf("mark %v: %v", info, err)
	}
	asRoot := func(do func()) {
		r.ok(unix.Setfsuid(0))
		do()
		r.ok(unix.Setfsuid(12345))
	}
	asRoot(func() {
		r.ok(os.Chown(mark, 0, 0))
		r.ok(os.Chmod(r.dir, 0o777|os.ModeSticky))
	})
	if err := SetTried(r.dir, ""); !errors.Is(err, unix.EPERM) || !strings.Contains(err.Error(), "somebody else's") {
		t.Error(err)
	}
	r.ok(SetTried(r.dir, "by a test")) // it says the same
	asRoot(func() { r.ok(os.Truncate(mark, 0)) })
	if err := SetTried(r.dir, "by a test"); !errors.Is(err, unix.EPERM) {
		t.Error(err)
	}
	if left, err := filepath.Glob(mark + ".*"); err != nil || len(left) > 0 {
		t.Errorf("left behind: %q %v", left, err)
	}
}

// TestUntried warns of a file system of the network until somebody has tried it.
func TestUntried(t *testing.T) {
	r := newRig(t)
	v := r.j.Volumes[0]
	if w := v.Untried(); len(w) > 0 {
		t.Errorf("of the disk of this machine: %q", w)
	}
	v.Store.Remote = true
	warned := func(want int) {
		t.Helper()
		if w := v.Untried(); len(w) != want {
			t.Errorf("%d warnings, want %d: %q", len(w), want, w)
		}
	}
	warned(1)
	above := filepath.Dir(r.dir)
	r.ok(SetTried(above, "by a test"))
	warned(0)
	r.ok(os.WriteFile(filepath.Join(above, record.TriedName), []byte("another kind by a test"), 0o600))
	warned(1)
	r.ok(SetTried(above, ""))
	r.ok(SetTried(above, ""))
	warned(1)
}

func noWriters() []Writer { return nil }

// BeeGFS keeps the last writes to an open file where syncfs(2) does not send them.
func TestFlushSyncsOpenFiles(t *testing.T) {
	r := newRig(t)
	r.j.Volumes[0].Store.Remote = true
	r.create("log", "1")
	f, err := os.OpenFile(filepath.Join(r.dir, "log"), os.O_WRONLY|os.O_APPEND, 0)
	r.ok(err)
	defer f.Close()
	var synced atomic.Int32
	r.j.Env.Disk.Before = func(string) error { synced.Add(1); return nil }
	r.ok(r.j.Flush(t.Context(), func() []Writer { return []Writer{{File: procfs.OwnFD(int(f.Fd())), Append: true}} }))
	if n := synced.Load(); n != 2 {
		t.Errorf("%d requests, want one for the file system and one for the file", n)
	}
}

// BeeGFS does not move a file to another directory while any client has it open.
func TestOpenFilesCannotMove(t *testing.T) {
	for _, refusal := range []error{unix.EBUSY, unix.EXDEV} {
		r := newRig(t)
		r.create("log", "old")
		r.begin(1)
		want := snapshot(t, r.dir)
		r.rename("log", "log.1")
		r.create("log", "")
		r.create("input", "new")
		refused := 0
		r.j.Env.Disk.Before = func(op string) error {
			if op != "rename" || !bytes.Contains(debug.Stack(), []byte(".MoveDir(")) { // the others are of directories
				return nil
			}
			refused++
			return refusal
		}
		for _, n := range r.back(1, "a") {
			t.Error(n)
		}
		if same(t, want, snapshot(t, r.dir)); refused == 0 {
			t.Error("nothing was moved")
		}
		r.j.AwaitBackground() // for the sweep
		r.j.Env.Disk.Before = nil
	}
}

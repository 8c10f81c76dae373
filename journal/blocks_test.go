package journal

import (
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/journal/internal/record"
	"github.com/lampause/lampause/journal/internal/store"
	"github.com/lampause/lampause/test/progtest"
)

// noise is a text in which no block is like another.
func noise(size int) string {
	b := make([]byte, size)
	_, _ = rand.NewChaCha8([32]byte{}).Read(b) // never fails
	return string(b)
}

// updated is a file whose changes are announced, where the journal wants that.
type updated struct {
	r        *rig
	fd       int
	announce bool
}

func (r *rig) update(name string) updated {
	r.Helper()
	fd, announce, err := r.j.OpenAnnounced(r.at(name), unix.O_RDWR, 0)
	if err != nil || announce != r.j.Volumes[0].Store.Cloneless.Load() {
		r.Fatalf("open %s: %t, %v", name, announce, err)
	}
	r.Cleanup(func() { _ = unix.Close(fd) })
	return updated{r, fd, announce}
}

func (u updated) note(at, n int64) {
	u.r.Helper()
	if u.announce {
		u.r.ok(u.r.j.NoteWrite(u.fd, at, n))
	}
}

func (u updated) write(at int64, text string) {
	u.r.Helper()
	u.note(at, int64(len(text)))
	_, err := unix.Pwrite(u.fd, []byte(text), at)
	u.r.ok(err)
}

func (u updated) cut(at int64) {
	u.r.Helper()
	u.note(at, record.ToEnd)
	u.r.ok(unix.Ftruncate(u.fd, at))
}

func (u updated) writer() Writer {
	return Writer{File: procfs.OwnFD(u.fd), Update: true, Announced: u.announce}
}

// room returns how much of the disk the files of the journals take.
func (r *rig) room() int64 {
	r.j.AwaitBackground()
	return progtest.Room(r.j.Volumes[0].Store.Place.Path)
}

// silently goes back, and wants nothing named.
func (r *rig) silently(e uint64, claim string, want map[string]string) {
	r.Helper()
	for _, n := range r.back(e, claim) {
		r.Error(n)
	}
	same(r.T, want, snapshot(r.T, r.dir))
}

// realBlocks gives the rig the blocks that jobs have, and no copies of large files.
func (r *rig) realBlocks() {
	r.j.Volumes[0].Store.Cloneless.Store(true) // whatever the file system of the test can
	r.j.Config = Config{Dirs: r.j.Config.Dirs, Key: r.j.Config.Key, Largest: 1 << 20}.Filled()
	r.j.Env.Largest, r.j.Env.Block = r.j.Config.Largest, r.j.Config.Block
}

// TestCostsWhatChanges is a file that stays open over several epochs, and another node that
// writes to it, too.
func TestCostsWhatChanges(t *testing.T) {
	const size = 16 << 20
	for _, remote := range []bool{false, true} {
		r := newRig(t)
		other := &rig{t, r.dir, journalOf(t, r.dir)}
		r.create("a", noise(size))
		var open []updated
		for _, node := range []*rig{r, other} {
			node.realBlocks()
			node.j.Volumes[0].Store.Remote = remote
			open = append(open, node.update("a"))
		}
		var want []map[string]string
		for e := range int64(3) {
			for _, f := range open {
				if notes, err := f.r.j.Begin(t.Context(), epochOf(uint64(e+1)), 0, []Writer{f.writer()}); err != nil || len(notes) > 0 {
					t.Fatal(notes, err)
				}
			}
			want = append(want, snapshot(t, r.dir))
			for i, f := range open { // three blocks in all
				f.write(size/2+int64(i), fmt.Sprint("both nodes, epoch ", e))
				f.write(e<<20+int64(i)<<18, "one of them")
			}
		}
		if got := r.room(); got < 9<<16 || got > 12<<16 {
			t.Errorf("nine blocks of 64 KiB take %d bytes", got)
		}
		for i, to := range []uint64{3, 3, 1, 1} {
			r.silently(to, fmt.Sprint(i), want[to-1])
			open[1].write(size/2, "once more")
			open[1].write(size-5, "and at the end")
		}
	}
}

// TestBlocksAstray is a file that is still written an epoch after it has lost its place.
func TestBlocksAstray(t *testing.T) {
	for name, leave := range map[string]func(r *rig){
		"removed":  func(r *rig) { r.unlink("a") },
		"replaced": func(r *rig) { r.create("b", "new"); r.rename("b", "a") },
		"with a name that nobody knows": func(r *rig) { // as NFS clients give, until the file is closed
			r.ok(os.Link(r.dir+"/a", r.dir+"/../hidden"))
			r.j.Volumes[0].Store.Remote = true
			r.unlink("a")
		},
		"outside": func(r *rig) { r.rename("a", "../a") },
	} {
		t.Run(name, func(t *testing.T) {
			r := newRig(t)
			r.j.Config.Follow = true
			r.create("a", noise(4000))
			f := r.update("a")
			r.begin(1, f.writer())
			want := snapshot(t, r.dir)
			f.write(100, "first epoch")
			r.begin(2, f.writer())
			f.write(200, "second")
			leave(r)
			f.write(300, "second, astray")
			r.begin(3, f.writer())
			f.write(400, "third")
			r.ok(os.RemoveAll(r.dir + "/../hidden"))
			r.silently(1, "a", want)
		})
	}
}

// TestNamelessAndUnseen is a removed file that only one node knows by a name, as on NFS, while
// another one writes to it unannounced. The epoch in which it was removed has a copy.
func TestNamelessAndUnseen(t *testing.T) {
	r := newRig(t)
	r.create("a", noise(4000))
	f := r.update("a")
	r.begin(1, Writer{File: procfs.OwnFD(f.fd), Update: true})
	want := snapshot(t, r.dir)
	r.ok(os.Link(r.dir+"/a", r.dir+"/../hidden"))
	r.j.Volumes[0].Store.Remote = true
	r.unlink("a")
	r.begin(2, f.writer())
	_, err := unix.Pwrite(f.fd, []byte("unseen"), 0)
	r.ok(err)
	r.ok(os.Remove(r.dir + "/../hidden"))
	r.j.Volumes[0].Store.Remote = false
	r.silently(1, "a", want)
}

// TestBlocksNamed: what blocks cannot bring back is named.
func TestBlocksNamed(t *testing.T) {
	unannounced := func(f updated, at int64) {
		_, err := unix.Pwrite(f.fd, []byte("unseen"), at)
		f.r.ok(err)
	}
	passed := func(f updated) []Writer { return []Writer{{File: procfs.OwnFD(f.fd), Update: true}} }
	for name, c := range map[string]struct {
		do   func(r *rig, f updated)
		note string
	}{
		"too large to be copied": {func(r *rig, f updated) { r.ok(r.j.NoteUnannounced(f.fd)) }, "too much to copy"},
		"written unseen":         {func(_ *rig, f updated) { unannounced(f, 0) }, "stays as it is"},
		"passed on before an epoch": {func(r *rig, f updated) {
			unannounced(f, 70000)
			r.begin(2, passed(f)...)
		}, "writes are not seen"},
		"passed on before the way back": {func(r *rig, f updated) {
			unannounced(f, 70000)
			r.j.Suspect(func() []Writer { return passed(f) })
		}, "writes are not seen"},
		"cut by somebody else": {func(r *rig, f updated) { r.ok(unix.Ftruncate(f.fd, 1<<20)) }, "shorter than it was"},
		"mapped": {func(r *rig, f updated) {
			w := f.writer()
			w.Mapped = func() bool { return true }
			r.begin(2, w)
		}, "too large to be kept at each checkpoint"},
	} {
		t.Run(name, func(t *testing.T) {
			r := newRig(t)
			r.realBlocks()
			r.create("a", noise(record.LargestAtEpoch+1))
			f := r.update("a")
			r.begin(1, f.writer())
			f.write(2<<20, "announced")
			c.do(r, f)
			if notes := strings.Join(r.back(1, "a"), "\n"); !strings.Contains(notes, "/work/a") || !strings.Contains(notes, c.note) {
				t.Errorf("notes: %q", notes)
			}
		})
	}
}

// TestNoRoomForBlocks: the change goes on, the file is named and stays as it is, and its blocks
// give their room back.
func TestNoRoomForBlocks(t *testing.T) {
	r := newRig(t)
	r.realBlocks()
	r.create("a", noise(record.LargestAtEpoch+1))
	f := r.update("a")
	r.begin(1, f.writer())
	f.write(0, "kept")
	r.j.Env.Disk.Before = func(op string) error {
		if op == "write" {
			return unix.ENOSPC
		}
		return nil
	}
	f.write(1<<20, "not kept")
	r.j.Env.Disk.Before = nil
	f.write(2<<20, "nor this")
	if got := r.room(); got >= 64<<10 {
		t.Errorf("the journal takes %d bytes", got)
	}
	want, err := os.ReadFile(filepath.Join(r.dir, "a"))
	r.ok(err)
	if notes := strings.Join(r.back(1, "a"), "\n"); !strings.Contains(notes, "/work/a could not be kept: no space left") {
		t.Errorf("notes: %q", notes)
	}
	if got, err := os.ReadFile(filepath.Join(r.dir, "a")); err != nil || string(got) != string(want) {
		t.Errorf("a file that never was: %v", err)
	}
}

// TestBlocksGiveRoomBack before the program meets a full disk.
func TestBlocksGiveRoomBack(t *testing.T) {
	r := newRigIn(t, mountTmpfs(t, "size=40m"))
	r.realBlocks()
	r.create("a", noise(20<<20))
	f := r.update("a")
	r.begin(1, f.writer())
	f.write(0, strings.Repeat("x", 19<<20))
	r.j.Volumes[0].Store.Space.Ease()
	if got, told := r.room(), r.j.Volumes[0].Store.Report.Take(); got >= 64<<10 || len(told) != 1 || !strings.Contains(told[0], "/work/a could not be kept") {
		t.Errorf("the journal takes %d bytes: %q", got, told)
	}
}

// TestKilledOverABlock ends a node at every step of keeping blocks; another one goes on.
func TestKilledOverABlock(t *testing.T) {
	for at, killed := 1, true; killed; at++ {
		r := newRig(t)
		r.create("a", noise(4000))
		dying := &rig{t, r.dir, journalOf(t, r.dir)}
		dying.j.Volumes[0].Store.Remote = true
		f, g := r.update("a"), dying.update("a")
		r.begin(1, f.writer())
		want := snapshot(t, r.dir)
		kill := killAt(at)
		dying.j.Env.Disk.Before = func(op string) error { err := kill(op); killed = err != nil; return err }
		_ = dying.j.NoteWrite(g.fd, 240, 40) // its program dies with it
		f.write(230, noise(100))
		r.silently(1, "a", want)
	}
}

// A node that has stalled may save a block after another one has let it be overwritten.
func TestExpiredLeaseOverABlock(t *testing.T) {
	r := newRig(t)
	r.j.Volumes[0].Store.Cloneless.Store(true)
	r.create("a", noise(4000))
	f := r.update("a")
	r.begin(1, f.writer())
	locks := filepath.Join(r.j.Volumes[0].Store.Place.Path, store.EpochName(1), store.Copying, "*.lock")
	r.j.Env.Disk.Before = func(string) error {
		all, _ := filepath.Glob(locks)
		for _, lock := range all {
			r.ok(os.Remove(lock))
		}
		return nil
	}
	f.write(240, "changed")
	if notes := r.back(1, "a"); !strings.Contains(strings.Join(notes, "\n"), "/a could not be kept: "+record.ErrLeaseExpired.Error()) {
		t.Errorf("notes %q", notes)
	}
}

package journal

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/journal/internal/store"
	"github.com/lampause/lampause/test/progtest"
)

// isNoted is Journal.IsNoted for n bytes.
func (u updated) isNoted(at, n int64) bool {
	u.r.Helper()
	noted, err := u.r.j.IsNoted(At{Dir: unix.AT_FDCWD, Name: procfs.OwnFD(u.fd)}, func() (int64, int64, error) { return at, n, nil })
	u.r.ok(err)
	return noted
}

func TestIsNoted(t *testing.T) {
	progtest.SkipIfBlocksAreShared(t)
	r := newWatchedRig(t)
	r.create("large", noise(4000))
	r.create("small", "small")
	r.begin(1)
	fd, announce, err := r.j.OpenAnnounced(r.at("new"), unix.O_RDWR|unix.O_CREAT, 0o644)
	r.ok(err)
	defer unix.Close(fd)
	created, large, small := updated{r.rig, fd, announce}, r.update("large"), r.update("small")
	check := func(when string, want ...bool) {
		t.Helper()
		got := []bool{created.isNoted(0, 1), small.isNoted(3, 1), large.isNoted(100, 1), large.isNoted(200, 1), large.isNoted(4000, 9)}
		if fmt.Sprint(got) != fmt.Sprint(want) {
			t.Errorf("%s: %v, want %v", when, got, want)
		}
	}
	write := func() {
		created.write(0, "x")
		small.write(0, "x")
		large.write(100, "x")
	}
	check("opened", false, false, false, false, false)
	write()
	check("written", true, true, true, false, true)
	unknown := func() (int64, int64, error) { return 100, 1, errors.New("unknown") }
	if noted, _ := r.j.IsNoted(At{Dir: unix.AT_FDCWD, Name: procfs.OwnFD(large.fd)}, unknown); noted {
		t.Error("any bytes of the large file count as saved")
	}
	(&rig{t, r.dir, journalOf(t, r.dir)}).begin(2) // as lam proc does
	check("another process has begun an epoch", false, false, false, false, false)
	write()
	check("written again", true, true, true, false, true)
	r.back(2, "a")
	check("rolled back", false, false, false, false, false)
}

// TestNewFilesTakeOneInode: that of the record of its name.
func TestNewFilesTakeOneInode(t *testing.T) {
	const n = 100
	r := newWatchedRig(t)
	want := snapshot(t, r.dir)
	r.begin(1)
	count := func() int {
		inodes := map[uint64]bool{}
		r.ok(filepath.Walk(filepath.Join(r.j.Volumes[0].Store.Place.Path, store.EpochName(1)), func(_ string, f fs.FileInfo, err error) error {
			if err == nil && f.Mode()&fs.ModeSymlink != 0 {
				inodes[f.Sys().(*syscall.Stat_t).Ino] = true
			}
			return err
		}))
		return len(inodes)
	}
	for _, claim := range []string{"a", "b"} {
		before := count()
		r.mkdir(claim)
		for i := range n {
			r.create(fmt.Sprint(claim, "/", i), "x")
		}
		r.ok(r.j.Flush(t.Context(), noWriters))
		if got := count() - before; got < n || got > n+10 {
			t.Errorf("%d files take %d inodes in the journal", n, got)
		}
		r.back(1, claim)
		same(t, want, snapshot(t, r.dir))
	}
}

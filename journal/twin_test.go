package journal

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/journal/internal/record"
)

// caller makes the calls of a program in a directory: through a journal, or as they are.
type caller struct {
	dir string
	fd  int
	j   *Journal // nil: as they are
}

// twinCall is one system call, as both ways make it.
type twinCall struct {
	what   string
	noted  func(c *caller) (int, error)
	direct func(c *caller) (int, error)
}

func (c *caller) do(k twinCall) string {
	fd, err := -1, record.ErrOutside
	if c.j != nil {
		fd, err = k.noted(c)
	}
	if errors.Is(err, record.ErrOutside) {
		fd, err = k.direct(c)
	}
	if err != nil {
		var errno unix.Errno
		if !errors.As(err, &errno) {
			return err.Error()
		}
		return unix.ErrnoName(errno)
	}
	if fd < 0 {
		return "ok"
	}
	flags, err := unix.FcntlInt(uintptr(fd), unix.F_GETFL, 0)
	_, _ = unix.Write(fd, []byte(k.what))
	_ = unix.Close(fd)
	return fmt.Sprintf("flags %#x %v", flags, err)
}

func plain(do func(c *caller) error) func(c *caller) (int, error) {
	return func(c *caller) (int, error) { return -1, do(c) }
}

// randomCall is any call that changes files, with names that a program can get wrong.
func randomCall(r *rand.Rand) twinCall {
	a, b := oddName(r), oddName(r)
	at := func(c *caller, n string) At {
		if strings.HasPrefix(n, "@") {
			return At{Dir: unix.AT_FDCWD, Name: filepath.Join(c.dir, n[1:])}
		}
		return At{Dir: c.fd, Name: n}
	}
	mode := r.Uint32N(0o1000) | 0o600
	switch r.IntN(13) {
	case 0:
		return twinCall{
			fmt.Sprintf("mkdir %q %o", a, mode|0o700), plain(func(c *caller) error { return c.j.Mkdir(at(c, a), mode|0o700) }),
			plain(func(c *caller) error { t := at(c, a); return unix.Mkdirat(t.Dir, t.Name, mode|0o700) }),
		}
	case 1, 2:
		flags := []int{0, unix.AT_REMOVEDIR}[r.IntN(2)]
		return twinCall{
			fmt.Sprintf("unlink %q %#x", a, flags), plain(func(c *caller) error { return c.j.Unlink(at(c, a), flags) }),
			plain(func(c *caller) error { t := at(c, a); return unix.Unlinkat(t.Dir, t.Name, flags) }),
		}
	case 3, 4:
		flags := []uint{0, 0, 0, unix.RENAME_NOREPLACE, unix.RENAME_EXCHANGE, 99}[r.IntN(6)]
		return twinCall{
			fmt.Sprintf("rename %q %q %d", a, b, flags), plain(func(c *caller) error { return c.j.Rename(at(c, a), at(c, b), flags) }),
			plain(func(c *caller) error {
				t, u := at(c, a), at(c, b)
				return unix.Renameat2(t.Dir, t.Name, u.Dir, u.Name, flags)
			}),
		}
	case 5:
		flags := []int{0, 0, unix.AT_SYMLINK_FOLLOW}[r.IntN(3)]
		return twinCall{
			fmt.Sprintf("link %q %q %#x", a, b, flags), plain(func(c *caller) error { return c.j.Link(at(c, a), at(c, b), flags) }),
			plain(func(c *caller) error {
				t, u := at(c, a), at(c, b)
				return unix.Linkat(t.Dir, t.Name, u.Dir, u.Name, flags)
			}),
		}
	case 6:
		to := []string{"a", "b", "c", "d", "d/a", "missing", ".", ""}[r.IntN(8)] // nowhere else: root runs this
		return twinCall{
			fmt.Sprintf("symlink %q %q", to, b), plain(func(c *caller) error { return c.j.Symlink(to, at(c, b)) }),
			plain(func(c *caller) error { t := at(c, b); return unix.Symlinkat(to, t.Dir, t.Name) }),
		}
	case 7:
		return twinCall{
			fmt.Sprintf("mkfifo %q", a), plain(func(c *caller) error { return c.j.Mknod(at(c, a), unix.S_IFIFO|mode, 0) }),
			plain(func(c *caller) error { t := at(c, a); return unix.Mknodat(t.Dir, t.Name, unix.S_IFIFO|mode, 0) }),
		}
	case 8:
		size := int64(r.IntN(20)) - 1
		return twinCall{
			fmt.Sprintf("truncate %q %d", a, size), plain(func(c *caller) error { return c.j.Truncate(at(c, a), size) }),
			plain(func(c *caller) error { t := at(c, a); return unix.Truncate(nameOf(t), size) }),
		}
	case 9:
		return twinCall{
			fmt.Sprintf("chmod %q %o", a, mode), plain(func(c *caller) error { return c.j.Chmod(at(c, a), mode|0o100, 0) }),
			plain(func(c *caller) error { t := at(c, a); return unix.Fchmodat(t.Dir, t.Name, mode|0o100, 0) }),
		}
	}
	flags := []int{unix.O_RDONLY, unix.O_WRONLY, unix.O_RDWR, unix.O_RDWR, 3}[r.IntN(5)]
	for _, f := range []int{unix.O_CREAT, unix.O_CREAT, unix.O_EXCL, unix.O_TRUNC, unix.O_APPEND, unix.O_NOFOLLOW, unix.O_DIRECTORY, unix.O_SYNC, unix.O_TMPFILE, unix.O_CLOEXEC} {
		if r.IntN(4) == 0 {
			flags |= f
		}
	}
	flags |= unix.O_NONBLOCK // fifos
	return twinCall{
		fmt.Sprintf("open %q %#x %o", a, flags, mode), func(c *caller) (int, error) { return c.j.Open(at(c, a), flags, mode) },
		func(c *caller) (int, error) { t := at(c, a); return unix.Openat(t.Dir, t.Name, flags, mode) },
	}
}

// nameOf is for calls that take no directory.
func nameOf(at At) string {
	if at.Name == "" || strings.HasPrefix(at.Name, "/") {
		return at.Name
	}
	return procfs.OwnFD(at.Dir) + "/" + at.Name
}

func oddName(r *rand.Rand) string {
	good := []string{"a", "b", "c", "d", "d/a", "d/b", "d/e", "d/e/a", "l", "@a", "@d/c", "d/../b", "./c", "d//a"}
	odd := []string{"", ".", "a/", "d/", "l/", "d/.", "d/e/..", "a/x", "missing/x", "loop", "loop/x", strings.Repeat("x", 256), strings.Repeat("y/", 2100) + "z", "a//", "d/e//"}
	if r.IntN(5) == 0 {
		return odd[r.IntN(len(odd))]
	}
	return good[r.IntN(len(good))]
}

var inodeAndTimes = regexp.MustCompile(`inode \d+, mtime [\d.]+`)

func withoutTimes(m map[string]string) map[string]string {
	for k, v := range m {
		m[k] = inodeAndTimes.ReplaceAllString(v, "")
	}
	return m
}

var linkCount = regexp.MustCompile(`\d+ links`)

// snapshotAsSeen has the link counts that stat(2) shows to the job.
func (r *rig) snapshotAsSeen() map[string]string {
	all := snapshot(r.T, r.dir)
	for name, what := range all {
		all[name] = linkCount.ReplaceAllStringFunc(what, func(string) string {
			return fmt.Sprint(countLinks(r.T, r.j, filepath.Join(r.dir, name)), " links")
		})
	}
	return all
}

// TestNobodyCanTell makes the same random calls with and without a journal: results, flags
// of descriptors and files are the same. After it, the way back is right.
func TestNobodyCanTell(t *testing.T) {
	for seed := range uint64(seeds(60)) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			r := newRig(t)
			if seed%2 == 0 {
				r.beAlone()
			}
			other := filepath.Join(t.TempDir(), "work")
			r.ok(os.Mkdir(other, 0o755))
			noted, direct := &caller{dir: r.dir, j: r.j}, &caller{dir: other}
			for _, c := range []*caller{noted, direct} {
				var err error
				c.fd, err = unix.Open(c.dir, unix.O_PATH|unix.O_DIRECTORY, 0)
				r.ok(err)
				defer func() { _ = unix.Close(c.fd) }()
				r.ok(os.Symlink("loop", filepath.Join(c.dir, "loop")))
			}
			rnd := rand.New(rand.NewPCG(seed, 1))
			var began map[string]string
			for i := range 400 {
				if i == 100 {
					r.begin(1)
					began = snapshot(t, r.dir)
				}
				k := randomCall(rnd)
				if a, b := noted.do(k), direct.do(k); a != b {
					t.Fatalf("%d: %s: %s, without a journal %s", i, k.what, a, b)
				}
			}
			same(t, withoutTimes(snapshot(t, other)), withoutTimes(r.snapshotAsSeen()))
			if notes := r.back(1, "a"); len(notes) > 0 {
				t.Error(notes)
			}
			same(t, began, snapshot(t, r.dir))
		})
	}
}

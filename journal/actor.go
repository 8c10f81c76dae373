package journal

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal/internal/record"
	"github.com/lampause/lampause/journal/internal/vfs"
)

// Actor simulates a process of a job: it changes files at random, through its own Journal. It uses
// few names, so that concurrent actors collide. It serves tests, and checks of whether rollback
// works on a given file system.
type Actor struct {
	j    *Journal
	dir  string
	rnd  *rand.Rand
	open []*os.File
	how  []Writer
	had  map[job.Epoch]int // how many were open at an epoch
}

// NewActor returns an actor in a directory that j covers. Actors with the same seed and number make the same
// changes. The files grow to a few hundred of j's blocks, which should be small. Close it before the journal.
func NewActor(j *Journal, dir string, seed, number uint64) *Actor {
	return &Actor{j: j, dir: dir, rnd: rand.New(rand.NewPCG(seed, number)), had: map[job.Epoch]int{}} //nolint:gosec // nothing is secret
}

// Act makes some changes.
func (a *Actor) Act(steps int) {
	for i := range steps {
		if a.step(); i%5 == 0 {
			a.scribble()
		}
	}
}

// Begin calls Journal.Begin.
func (a *Actor) Begin(ctx context.Context, e job.Epoch) (notes []string, err error) {
	a.had[e] = len(a.open)
	return a.j.Begin(ctx, e, 0, a.how)
}

// Back calls Journal.Back. Files that were opened since the epoch are closed, as the engine does.
func (a *Actor) Back(ctx context.Context, e job.Epoch, claim string) (notes []string, err error) {
	notes, err = a.j.Back(ctx, e, claim)
	return notes, errors.Join(err, a.close(a.had[e]))
}

// Close closes what is open.
func (a *Actor) Close() error { return a.close(0) }

// Flush writes once more through the files that it has open, and calls Journal.Flush.
func (a *Actor) Flush(ctx context.Context) error {
	a.scribble()
	return a.j.Flush(ctx, func() []Writer { return a.how })
}

func (a *Actor) close(from int) error {
	var errs []error
	for _, f := range a.open[from:] {
		errs = append(errs, f.Close())
	}
	a.open, a.how = a.open[:from], a.how[:from]
	return errors.Join(errs...)
}

func (a *Actor) at(name string) At {
	return At{Dir: unix.AT_FDCWD, Name: filepath.Join(a.dir, name)}
}

// places are the directories in which actors have files, and letters the names of those.
func places() []string { return []string{"", "", "d/", "e/", "d/e/", "n/"} }

const letters = "abc"

func (a *Actor) name() string {
	return places()[a.rnd.IntN(len(places()))] + string(letters[a.rnd.IntN(len(letters))])
}

// Glance describes what the names of actors lead to, as a program is told: maybe from a cache.
func Glance(dir string) map[string]string {
	seen := map[string]string{}
	for _, in := range places() {
		for _, letter := range letters {
			var st unix.Stat_t
			if name := in + string(letter); unix.Lstat(filepath.Join(dir, name), &st) == nil {
				seen[name] = fmt.Sprintf("mode %o, inode %d, %d bytes", st.Mode, st.Ino, st.Size)
			}
		}
	}
	return seen
}

func (a *Actor) dirName() string { return []string{"d", "e", "d/e", "n", "e/d"}[a.rnd.IntN(5)] }

// step makes one change. Failures are expected: there are few names, and other actors use them too.
func (a *Actor) step() {
	n, m := a.at(a.name()), a.at(a.name())
	switch a.rnd.IntN(20) {
	case 0, 1, 2:
		a.write(n, unix.O_WRONLY|unix.O_CREAT|unix.O_APPEND)
	case 3:
		a.write(n, unix.O_WRONLY|unix.O_CREAT|unix.O_TRUNC)
	case 4:
		a.write(n, unix.O_RDWR)
	case 16, 17, 18, 19:
		a.update(n)
	case 5, 6:
		_ = a.j.Unlink(n, 0)
	case 7, 8:
		_ = a.j.Rename(n, m, 0)
	case 9:
		_ = a.j.Rename(n, m, unix.RENAME_EXCHANGE)
	case 10:
		_ = a.j.Link(n, m, 0)
	case 11:
		_ = a.j.Mkdir(a.at(a.dirName()), 0o755)
	case 12:
		_ = a.j.Unlink(a.at(a.dirName()), unix.AT_REMOVEDIR)
	case 13:
		_ = a.j.Rename(a.at(a.dirName()), a.at(a.dirName()), 0)
	case 14:
		_ = a.j.Symlink(a.name(), n)
	case 15:
		_ = a.j.Chmod(n, 0o600|a.rnd.Uint32N(0o100), 0)
	}
}

func (a *Actor) write(at At, flags int) {
	fd, err := a.j.Open(at, flags, 0o644)
	if err != nil {
		return
	}
	f := os.NewFile(uintptr(fd), at.Name)
	a.put(f, "%d\n")
	a.mayKeep(f, Writer{File: procfs.OwnFD(fd), Append: flags&unix.O_APPEND != 0, Update: flags&unix.O_RDWR != 0})
}

// update changes a file in place and announces the writes. Now and then it stops announcing.
func (a *Actor) update(at At) {
	fd, announce, err := a.j.OpenAnnounced(at, unix.O_RDWR|unix.O_CREAT, 0o644)
	if err != nil {
		return
	}
	f := os.NewFile(uintptr(fd), at.Name)
	if announce {
		a.patch(f)
		announce = a.rnd.IntN(8) > 0 || a.j.NoteUnannounced(fd) != nil
	}
	if !announce {
		a.put(f, "%d")
	}
	a.mayKeep(f, Writer{File: procfs.OwnFD(fd), Update: true, Announced: announce})
}

// patch writes or truncates at a random offset, so most files get too large to be copied whole.
func (a *Actor) patch(f *os.File) {
	defer a.lock(f)()
	block := a.j.Config.Block
	at, b := a.rnd.Int64N(3*record.FewBlocks*block), bytes.Repeat([]byte{byte(a.rnd.UintN(256))}, 1+a.rnd.IntN(int(4*block))) //nolint:gosec // a byte
	if a.rnd.IntN(10) == 0 {
		if a.announce(f, at, record.ToEnd) {
			_ = f.Truncate(at)
		}
	} else if a.announce(f, at, int64(len(b))) {
		_, _ = f.WriteAt(b, at)
	}
}

// announce notes a change as the witness does, and reports whether it may be made.
func (a *Actor) announce(f *os.File, at, n int64) bool {
	fd := int(f.Fd())
	noted, _ := a.j.IsNoted(At{Dir: unix.AT_FDCWD, Name: procfs.OwnFD(fd)}, func() (int64, int64, error) { return at, n, nil })
	return noted || a.j.NoteWrite(fd, at, n) == nil
}

// mayKeep closes a file, or leaves it open.
func (a *Actor) mayKeep(f *os.File, w Writer) {
	if len(a.open) < 3 && a.rnd.IntN(4) == 0 {
		a.open, a.how = append(a.open, f), append(a.how, w)
		return
	}
	_ = f.Close()
}

// scribble writes to what is open.
func (a *Actor) scribble() {
	for i, f := range a.open {
		if a.how[i].Announced {
			a.patch(f)
			continue
		}
		_, _ = f.Seek(0, 0)
		a.put(f, "%d")
	}
}

func (a *Actor) put(f *os.File, format string) {
	defer a.lock(f)()
	_, _ = fmt.Fprintf(f, format, a.rnd.IntN(1000))
}

// lock locks a file for a write, like programs that share a file over NFS: without the lock they
// lose each other's writes there, whatever the journal does.
func (a *Actor) lock(f *os.File) (unlock func()) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	vfs.Poll(ctx, func() bool { return !errors.Is(vfs.LockFile(f, unix.F_WRLCK), unix.EAGAIN) })
	return func() { _ = vfs.LockFile(f, unix.F_UNLCK) }
}

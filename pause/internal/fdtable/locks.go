package fdtable

import (
	"errors"
	"fmt"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/pause/internal/tree"
	"github.com/lampause/lampause/process"
	"github.com/lampause/lampause/process/fdkind"
	"github.com/lampause/lampause/process/ptrace"
)

// processLocks returns the POSIX locks that the descriptors of a process show, each once: descriptors
// that share a description show the same ones.
func processLocks(files []*fdkind.Descriptor) []image.FileLock {
	type key struct {
		dev, ino uint64
		lock     image.FileLock
	}
	seen := map[key]bool{}
	var out []image.FileLock
	for _, o := range files {
		for _, l := range process.ImageLocks(o.Locks, o.Num, true) {
			k := key{o.Stat.Dev, o.Stat.Ino, l}
			k.lock.FD = 0
			if !seen[k] {
				seen[k] = true
				out = append(out, l)
			}
		}
	}
	return out
}

// checkLocks refuses a rollback, before anything is changed, if a process outside the pod holds a lock
// that a rank had.
func checkLocks(e *fdkind.Epoch, pids []int) error {
	if !slices.ContainsFunc(e.Procs, func(q *fdkind.Process) bool { return len(q.Image.Locks) > 0 }) &&
		!slices.ContainsFunc(e.Descs, func(d image.Description) bool { return len(d.Locks) > 0 }) {
		return nil
	}
	live, err := liveLocks(pids)
	if err != nil {
		return err
	}
	obs := &tree.Obstacles{}
	for _, q := range e.Procs {
		for fd, l := range process.LocksOf(q.Image, e.Descs) {
			d := &e.Descs[fd.Desc-1]
			who, err := lockedBy(q.PID, fd.Num, d, l, live)
			if err != nil {
				return err
			}
			if who != "" {
				obs.Add(&tree.Process{Rank: q.Rank, PID: q.PID}, "descriptor %d (%s): its lock of bytes %s is held by %s now", fd.Num, d.Path, span(&l), who)
			}
		}
	}
	return obs.Err()
}

func span(l *procfs.Lock) string {
	if l.Len() == 0 {
		return fmt.Sprintf("%d to the end", l.Start)
	}
	return fmt.Sprintf("%d to %d", l.Start, l.End)
}

// lockedBy returns the holder of the lock. It asks through the file that the process has open now, or
// else the file at its path.
func lockedBy(pid, num int, d *image.Description, l procfs.Lock, live []procfs.Lock) (string, error) {
	at, done, err := fdkind.WhereIs(pid, num, d.File)
	if fdkind.IsGone(err) {
		return "", nil // checkFiles reports it
	}
	if err != nil {
		return "", err
	}
	defer done()
	fd, err := unix.Open(at, unix.O_RDONLY|unix.O_CLOEXEC|unix.O_NONBLOCK|unix.O_NOCTTY, 0)
	if errors.Is(err, unix.EACCES) {
		return "", nil // the rollback itself reports it
	}
	if err != nil {
		return "", err
	}
	l.Ino = d.File.Ino
	who, err := ptrace.LockHolder(fd, l, func(x *procfs.Lock) bool {
		return slices.ContainsFunc(live, func(o procfs.Lock) bool {
			same := o.Kind == x.Kind && o.Overlaps(x)
			return same && (x.Kind == procfs.LockFlock && o.Ino == l.Ino || o.Start == x.Start && o.End == x.End && o.PID == x.PID)
		})
	})
	return who, errors.Join(err, unix.Close(fd))
}

// liveLocks lists the locks of frozen processes, with the pids that we see.
func liveLocks(pids []int) ([]procfs.Lock, error) {
	var out []procfs.Lock
	for _, pid := range pids {
		nums, err := procfs.FDs(pid)
		if err != nil {
			return nil, err
		}
		for _, num := range nums {
			info, err := procfs.ReadFDInfo(pid, num)
			if err != nil {
				return nil, err
			}
			locks, _ := fdkind.HeldLocks(info) // one that is not understood counts as another's
			for _, l := range locks {
				if l.Kind == procfs.LockPOSIX {
					l.PID = pid
				}
				out = append(out, l)
			}
		}
	}
	return out, nil
}

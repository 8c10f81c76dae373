package pause

import (
	"errors"
	"fmt"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/proc"
	"github.com/lampause/lampause/pause/internal/tree"
	"github.com/lampause/lampause/process"
)

// parseLocks reads the locks that go with a descriptor, or says why they
// cannot be captured.
func parseLocks(lines []string) (locks []proc.Lock, why string) {
	for _, line := range lines {
		l, err := proc.ParseLock(line)
		if err != nil {
			return nil, fmt.Sprintf("file lock %q is not understood: %v", line, err)
		}
		if !l.Blocked && l.Kind != proc.LockLease { // see leases.go
			locks = append(locks, l)
		}
	}
	return locks, ""
}

// processLocks returns the POSIX locks of process pid, each once: descriptors
// that share a description show the same ones.
func (t *fileTable) processLocks(pid int) []image.FileLock {
	type key struct {
		dev, ino uint64
		lock     image.FileLock
	}
	seen := map[key]bool{}
	var out []image.FileLock
	for _, o := range t.files {
		if o.p.PID != pid {
			continue
		}
		for _, l := range process.ImageLocks(o.locks, o.num, true) {
			k := key{o.stat.Dev, o.stat.Ino, l}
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
func (rb *podRollback) checkLocks() error {
	if !rb.snap.hasLocks() {
		return nil
	}
	live, err := liveLocks(rb.group.List())
	if err != nil {
		return err
	}
	obs := &tree.Obstacles{}
	for _, c := range rb.snap.procs {
		q := rb.group.Known(c.pid)
		if q == nil {
			continue
		}
		for fd, l := range process.LocksOf(&c.image, rb.snap.descs) {
			d := &rb.snap.descs[fd.Desc-1]
			who, err := lockedBy(q.PID, fd.Num, d, l, live)
			if err != nil {
				return err
			}
			if who != "" {
				obs.Add(q, "descriptor %d (%s): its lock of bytes %s is held by %s now", fd.Num, d.Path, span(&l), who)
			}
		}
	}
	return obs.Err()
}

func (s *snapshot) hasLocks() bool {
	return slices.ContainsFunc(s.procs, func(c *captured) bool { return len(c.image.Locks) > 0 }) ||
		slices.ContainsFunc(s.descs, func(d image.Description) bool { return len(d.Locks) > 0 })
}

func span(l *proc.Lock) string {
	if l.Len() == 0 {
		return fmt.Sprintf("%d to the end", l.Start)
	}
	return fmt.Sprintf("%d to %d", l.Start, l.End)
}

// lockedBy returns the holder of the lock. It asks through the file that the process has open now, or
// else the file at its path.
func lockedBy(pid, num int, d *image.Description, l proc.Lock, live []proc.Lock) (string, error) {
	at, done, err := whereIs(pid, num, d.File)
	if isGone(err) {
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
	who, err := proc.LockHolder(fd, l, func(x *proc.Lock) bool {
		return slices.ContainsFunc(live, func(o proc.Lock) bool {
			same := o.Kind == x.Kind && o.Overlaps(x)
			return same && (x.Kind == proc.LockFlock && o.Ino == l.Ino || o.Start == x.Start && o.End == x.End && o.PID == x.PID)
		})
	})
	return who, errors.Join(err, unix.Close(fd))
}

// liveLocks lists the locks of frozen processes, with the pids that we see.
func liveLocks(procs []*tree.Process) ([]proc.Lock, error) {
	var out []proc.Lock
	for _, q := range procs {
		nums, err := proc.FDs(q.PID)
		if err != nil {
			return nil, err
		}
		for _, num := range nums {
			info, err := proc.ReadFDInfo(q.PID, num)
			if err != nil {
				return nil, err
			}
			locks, _ := parseLocks(info.Locks)
			for _, l := range locks {
				if l.Kind == proc.LockPOSIX {
					l.PID = q.PID
				}
				out = append(out, l)
			}
		}
	}
	return out, nil
}

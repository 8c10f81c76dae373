package process

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/proc"
)

// flock is struct flock of fcntl(2) on x86-64.
func flock(kind uint16, start, length int64) []byte {
	b := make([]byte, 32)
	binary.LittleEndian.PutUint16(b, kind)
	binary.LittleEndian.PutUint64(b[8:], uint64(start))
	binary.LittleEndian.PutUint64(b[16:], uint64(length))
	return b
}

// lockType returns l_type.
func lockType(l *image.FileLock) int16 {
	if l.Write {
		return unix.F_WRLCK
	}
	return unix.F_RDLCK
}

// gaps returns the parts of a file that no lock covers, as locks to be given
// up.
func gaps(locks []image.FileLock) []image.FileLock {
	sorted := slices.Clone(locks)
	slices.SortFunc(sorted, func(a, b image.FileLock) int {
		if a.Start < b.Start {
			return -1
		}
		return 1
	})
	var out []image.FileLock
	at := int64(0)
	for i := range sorted {
		l := &sorted[i]
		if l.Start > at {
			out = append(out, image.FileLock{Start: at, Length: l.Start - at})
		}
		if l.End() == math.MaxInt64 {
			return out
		}
		at = max(at, l.End()+1)
	}
	return append(out, image.FileLock{Start: at})
}

// LockPass is a part of putting locks back: what others may want is given up
// by all before anybody takes anything.
type LockPass int

const (
	LockRelease LockPass = iota // what the epoch did not have
	LockWeaken                  // locks for reading, as far as they are free
	LockTake                    // all
)

// LockPasses are all passes, in order. For a process that is built anew, and has
// no locks, the last one is enough.
func LockPasses() []LockPass { return []LockPass{LockRelease, LockWeaken, LockTake} }

// LockFiles does one pass for the POSIX locks of a process, which want has by
// descriptor; an empty list takes them off. Locks of a file that is the same as at
// the epoch are never given up in between.
//
// Expected errors: EAGAIN (somebody else has one); those of proc.Batch.Run.
func LockFiles(ctx context.Context, f *proc.Frozen, want map[int][]image.FileLock, pass LockPass) error {
	b := f.Batch(f.Leader())
	var calls []*proc.Call
	for num, locks := range want {
		for _, l := range changes(locks, pass) {
			calls = append(calls, b.Call(unix.SYS_FCNTL, uint64(num), unix.F_SETLK, b.Bytes(flock(uint16(l.Type), l.Start, l.Len))))
		}
	}
	if err := b.RunAll(ctx); err != nil {
		return err
	}
	for _, c := range calls {
		if err := c.Err(); err != nil && !(pass == LockWeaken && errors.Is(err, unix.EAGAIN)) {
			return fmt.Errorf("lock of descriptor %d: %w", c.Args[0], err)
		}
	}
	return nil
}

// changes returns what one pass does to the locks of a file.
func changes(want []image.FileLock, pass LockPass) []unix.Flock_t {
	set := want
	if pass == LockRelease {
		set = gaps(want)
	}
	var out []unix.Flock_t
	for i := range set {
		l := unix.Flock_t{Type: unix.F_UNLCK, Start: set[i].Start, Len: set[i].Length}
		if pass != LockRelease {
			l.Type = lockType(&set[i])
		}
		if pass != LockWeaken || !set[i].Write {
			out = append(out, l)
		}
	}
	return out
}

// Lock does one pass for the locks of description id. had are the kinds that it has
// now.
//
// Expected errors: EAGAIN (somebody else has one).
func (x *Descriptions) Lock(id int, pass LockPass, had map[proc.LockKind]bool) error {
	fd := x.FD(id)
	var ofd, whole []image.FileLock
	for _, l := range x.Want[id-1].Locks {
		if l.Kind == string(proc.LockFlock) {
			whole = append(whole, l)
		} else {
			ofd = append(ofd, l)
		}
	}
	if len(whole) > 0 || had[proc.LockFlock] {
		if err := flockPass(fd, whole, pass); err != nil {
			return err
		}
	}
	if len(ofd) == 0 && !had[proc.LockOFD] {
		return nil
	}
	for _, l := range changes(ofd, pass) {
		err := unix.FcntlFlock(uintptr(fd), unix.F_OFD_SETLK, &l)
		if err != nil && !(pass == LockWeaken && errors.Is(err, unix.EAGAIN)) {
			return fmt.Errorf("lock: %w", err)
		}
	}
	return nil
}

// OwnLocks has process p take the locks of flock(2) over that Lock took for the descriptions
// which p is the first of all to have. The kernel lists a lock with whoever took it, and not at
// all in a pid namespace that does not have that process.
//
// Expected errors: EAGAIN (somebody else was faster); those of proc.Batch.Run.
func (x *Descriptions) OwnLocks(ctx context.Context, f *proc.Frozen, p *image.Process, all []image.Process) error {
	b := f.Batch(f.Leader())
	for _, fd := range p.FDs {
		for _, l := range x.Want[fd.Desc-1].Locks {
			has := func(q image.Process) bool {
				return slices.ContainsFunc(q.FDs, func(o image.FD) bool { return o.Desc == fd.Desc })
			}
			if l.Kind != string(proc.LockFlock) || all[slices.IndexFunc(all, has)].PID != p.PID {
				continue
			}
			how := uint64(unix.LOCK_SH)
			if l.Write {
				how = unix.LOCK_EX
			}
			b.Call(unix.SYS_FLOCK, uint64(fd.Num), unix.LOCK_UN)
			b.Call(unix.SYS_FLOCK, uint64(fd.Num), how|unix.LOCK_NB)
		}
	}
	return b.Run(ctx)
}

// flockPass is the same for flock(2), which knows whole files only.
func flockPass(fd int, want []image.FileLock, pass LockPass) error {
	how := unix.LOCK_UN
	if len(want) > 0 {
		how = unix.LOCK_SH | unix.LOCK_NB
		if want[0].Write {
			how = unix.LOCK_EX | unix.LOCK_NB
		}
	}
	switch {
	case (pass == LockRelease) != (how == unix.LOCK_UN),
		pass == LockWeaken && how&unix.LOCK_EX != 0:
		return nil
	}
	err := unix.Flock(fd, how)
	if err != nil && !(pass == LockWeaken && errors.Is(err, unix.EWOULDBLOCK)) {
		return fmt.Errorf("flock: %w", err)
	}
	return nil
}

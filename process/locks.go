package process

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"maps"
	"math"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/process/fdkind"
	"github.com/lampause/lampause/process/ptrace"
)

// gaps returns the parts of a file that no lock covers, as locks to be released.
func gaps(locks []image.FileLock) []image.FileLock {
	sorted := slices.Clone(locks)
	slices.SortFunc(sorted, func(a, b image.FileLock) int { return cmp.Compare(a.Start, b.Start) })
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

// lockPass is one phase of restoring locks: all processes release what others may need before any
// process acquires a lock. So a range that is locked both at the epoch and now is never free in
// between.
type lockPass int

const (
	lockRelease lockPass = iota // what the epoch did not have
	lockWeaken                  // locks for reading, as far as they are free
	lockTake                    // all
)

// ImageLocks turns the locks of descriptor num into those of an image: of the
// process, or of the description.
func ImageLocks(locks []procfs.Lock, num int, ofProcess bool) []image.FileLock {
	var out []image.FileLock
	for i := range locks {
		l := &locks[i]
		if ofProcess != (l.Kind == procfs.LockPOSIX) {
			continue
		}
		v := image.FileLock{Kind: string(l.Kind), Write: l.Write, Start: l.Start, Length: l.Len()}
		if ofProcess {
			v.FD = num
		}
		out = append(out, v)
	}
	return out
}

// LocksOf yields the locks that p had on named files, both its own and those of its descriptions,
// each with its descriptor. Other processes may have taken them since then.
func LocksOf(p *image.Process, descs []image.Description) iter.Seq2[image.FD, procfs.Lock] {
	own := map[int][]image.FileLock{}
	for _, l := range p.Locks {
		own[l.FD] = append(own[l.FD], l)
	}
	return func(yield func(image.FD, procfs.Lock) bool) {
		for _, fd := range p.FDs {
			d := &descs[fd.Desc-1]
			if d.File == nil || d.File.Deleted {
				continue
			}
			for _, l := range slices.Concat(own[fd.Num], d.Locks) {
				if !yield(fd, procfs.Lock{Kind: procfs.LockKind(l.Kind), Write: l.Write, Start: l.Start, End: l.End()}) {
					return
				}
			}
		}
	}
}

// sameLocks reports whether two lists have the same locks, regardless of descriptors.
func sameLocks(a, b []image.FileLock) bool {
	set := func(list []image.FileLock) map[image.FileLock]bool {
		out := map[image.FileLock]bool{}
		for _, l := range list {
			l.FD = 0
			out[l] = true
		}
		return out
	}
	return len(a)+len(b) == 0 || maps.Equal(set(a), set(b))
}

// fileLocks are the POSIX locks that a process must have on a file, and no others. fd is
// one of its descriptors of that file.
type fileLocks struct {
	fd   int
	want []image.FileLock
}

// lockedFile tells the files of descriptions apart: POSIX locks belong to a process and a file.
type lockedFile struct {
	object, desc int
	dev, ino     uint64
	path         string
}

func fileOf(descs []image.Description, id int) lockedFile {
	switch d := &descs[id-1]; {
	case d.Object != 0:
		return lockedFile{object: d.Object}
	case d.File != nil:
		return lockedFile{dev: d.File.Dev, ino: d.File.Ino}
	case d.Path != "":
		return lockedFile{path: d.Path}
	}
	return lockedFile{desc: id}
}

// planLocks returns the files whose POSIX locks differ or, if closing is set, all files that have
// such locks: a process loses its locks on a file when it closes any descriptor of it.
func planLocks(have []descriptor, want *image.Process, descs []image.Description, closing bool) []fileLocks {
	var files []fileLocks
	index, now := map[lockedFile]int{}, map[int][]image.FileLock{}
	file := func(num, id int) int {
		key := fileOf(descs, id)
		if _, ok := index[key]; !ok {
			index[key], files = len(files), append(files, fileLocks{fd: num})
		}
		return index[key]
	}
	at := fdkind.ByNumber(want)
	for _, l := range want.Locks {
		i := file(l.FD, at[l.FD])
		files[i].want = append(files[i].want, l)
	}
	for _, d := range have {
		if locks := ImageLocks(d.locks, d.Num, true); d.Desc != 0 && len(locks) > 0 {
			i := file(d.Num, d.Desc)
			now[files[i].fd] = append(now[files[i].fd], locks...)
		}
	}
	return slices.DeleteFunc(files, func(f fileLocks) bool { return !closing && sameLocks(now[f.fd], f.want) })
}

// lock restores the locks of all processes and descriptions, from the state that Install read.
func (x *Descriptions) lock(ctx context.Context) error {
	had := make([][]image.FileLock, len(x.Want)+1)
	for _, t := range x.tables {
		for _, d := range t.have {
			had[d.Desc] = ImageLocks(d.locks, d.Num, false)
		}
	}
	var differ []int
	for i := range x.Want {
		if x.Has(i+1) && x.Want[i].TCP == nil && !sameLocks(had[i+1], x.Want[i].Locks) {
			differ = append(differ, i+1)
		}
	}
	for _, pass := range []lockPass{lockRelease, lockWeaken, lockTake} {
		if err := x.each(func(t *table) error { return lockFiles(ctx, t.f, t.plan.locks, pass) }); err != nil {
			return err
		}
		for _, id := range differ {
			if err := errors.Join(lockDescription(x.FD(id), had[id], x.Want[id-1].Locks, pass), x.Trim()); err != nil {
				return x.named(id, err)
			}
		}
	}
	return x.handOver(ctx, slices.DeleteFunc(differ, func(id int) bool { return slices.ContainsFunc(had[id], isFlock) }))
}

// lockFiles does one pass for the POSIX locks of a process.
func lockFiles(ctx context.Context, f *ptrace.Frozen, files []fileLocks, pass lockPass) error {
	b := f.Batch(f.Leader())
	var calls []*ptrace.Call
	for _, file := range files {
		for num, l := range changes(file.want, pass) {
			if pass == lockRelease {
				num = file.fd
			}
			flock := b.Words(uint64(l.Type), uint64(l.Start), uint64(l.Len), 0) // struct flock on 64-bit CPUs
			calls = append(calls, b.Call(unix.SYS_FCNTL, uint64(num), unix.F_SETLK, flock))
		}
	}
	if err := b.RunAll(ctx); err != nil {
		return err
	}
	for _, c := range calls {
		if err := c.Err(); err != nil && !(pass == lockWeaken && errors.Is(err, unix.EAGAIN)) {
			return fmt.Errorf("lock of descriptor %d: %w", c.Args[0], err)
		}
	}
	return nil
}

// changes yields the lock operations of one pass on a file, with the descriptor for each lock that
// it acquires.
func changes(want []image.FileLock, pass lockPass) iter.Seq2[int, unix.Flock_t] {
	set := want
	if pass == lockRelease {
		set = gaps(want)
	}
	return func(yield func(int, unix.Flock_t) bool) {
		for i := range set {
			l := unix.Flock_t{Type: unix.F_RDLCK, Start: set[i].Start, Len: set[i].Length}
			if pass == lockRelease {
				l.Type = unix.F_UNLCK
			} else if set[i].Write {
				l.Type = unix.F_WRLCK
			}
			if (pass != lockWeaken || !set[i].Write) && !yield(set[i].FD, l) {
				return
			}
		}
	}
}

func isFlock(l image.FileLock) bool { return l.Kind == string(procfs.LockFlock) }

func isOFD(l image.FileLock) bool { return l.Kind == string(procfs.LockOFD) }

// only returns the locks of one kind.
func only(locks []image.FileLock, kind func(image.FileLock) bool) []image.FileLock {
	return slices.DeleteFunc(slices.Clone(locks), func(l image.FileLock) bool { return !kind(l) })
}

// lockDescription does one pass for the locks of the description of our descriptor fd.
func lockDescription(fd int, had, want []image.FileLock, pass lockPass) error {
	if whole := only(want, isFlock); !sameLocks(only(had, isFlock), whole) {
		if err := flockPass(fd, whole, pass); err != nil {
			return err
		}
	}
	ofd := only(want, isOFD)
	if sameLocks(only(had, isOFD), ofd) {
		return nil
	}
	for _, l := range changes(ofd, pass) {
		err := unix.FcntlFlock(uintptr(fd), unix.F_OFD_SETLK, &l)
		if err != nil && !(pass == lockWeaken && errors.Is(err, unix.EAGAIN)) {
			return fmt.Errorf("lock: %w", err)
		}
	}
	return nil
}

// handOver makes the first process that has each of the given descriptions retake the flock(2)
// lock that we took on it. The kernel lists a lock under the process that took it, and omits it in
// a pid namespace that does not contain that process.
func (x *Descriptions) handOver(ctx context.Context, ids []int) error {
	ours := map[int][]image.FileLock{}
	for _, id := range ids {
		ours[id] = only(x.Want[id-1].Locks, isFlock)
	}
	for _, t := range x.tables {
		b := t.f.Batch(t.f.Leader())
		for _, fd := range t.want.FDs {
			for _, l := range ours[fd.Desc] {
				how := uint64(unix.LOCK_SH)
				if l.Write {
					how = unix.LOCK_EX
				}
				b.Call(unix.SYS_FLOCK, uint64(fd.Num), unix.LOCK_UN)
				b.Call(unix.SYS_FLOCK, uint64(fd.Num), how|unix.LOCK_NB)
			}
			delete(ours, fd.Desc)
		}
		if err := b.Run(ctx); err != nil {
			return fmt.Errorf("process %d: %w", t.want.PID, err)
		}
	}
	return nil
}

// flockPass does one pass for flock(2), which knows whole files only.
func flockPass(fd int, want []image.FileLock, pass lockPass) error {
	how := unix.LOCK_UN
	if len(want) > 0 {
		how = unix.LOCK_SH | unix.LOCK_NB
		if want[0].Write {
			how = unix.LOCK_EX | unix.LOCK_NB
		}
	}
	switch {
	case (pass == lockRelease) != (how == unix.LOCK_UN),
		pass == lockWeaken && how&unix.LOCK_EX != 0:
		return nil
	}
	err := unix.Flock(fd, how)
	if err != nil && !(pass == lockWeaken && errors.Is(err, unix.EWOULDBLOCK)) {
		return fmt.Errorf("flock: %w", err)
	}
	return nil
}

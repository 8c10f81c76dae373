package intercept

import (
	"errors"
	"strconv"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/procfs"
)

// peeks are the entries of /proc that a worker keeps open, as finding one takes longer than reading it. An open
// entry shows the present state of its thread. Once that has ended it only fails, even if the id is used again.
type peeks map[entry]int

// entry is a file or directory in /proc/TID.
type entry struct {
	tid  int
	name string
}

// pidfdEntry, in place of a name, stands for a pidfd. Only the first thread of a process has one.
const pidfdEntry = "/"

func (e entry) open(flags int) (int, error) {
	if e.name == pidfdEntry {
		var sys *kernel.Sys
		return sys.PidfdOpen(e.tid)
	}
	return unix.Open(procfs.Path(e.tid, e.name), flags|unix.O_CLOEXEC, 0)
}

// mostPeeks bounds what a worker takes of init's descriptors.
const mostPeeks = 64

// use calls look with a descriptor of an entry. If look fails with one that was kept, it is called again.
func (p peeks) use(e entry, flags int, look func(fd int) error) error {
	if fd, kept := p[e]; kept {
		if look(fd) == nil {
			return nil
		}
		p.drop(e)
	}
	fd, err := e.open(flags)
	if err != nil {
		return err
	}
	for other := range p {
		if other.tid == e.tid && other.name == "" { // ProcDir may have returned it
			continue
		}
		if len(p) < mostPeeks {
			break
		}
		p.drop(other)
	}
	p[e] = fd
	return look(fd)
}

func (p peeks) drop(e entry) {
	_ = unix.Close(p[e]) // read only
	delete(p, e)
}

func (p peeks) dropAll() {
	for e := range p {
		p.drop(e)
	}
}

// peek reads a file in /proc/TID, as far as the worker's buffer goes. The text is valid until that is used again.
func (w *worker) peek(tid int, name string) (text []byte, err error) {
	err = w.peeks.use(entry{tid, name}, unix.O_RDONLY, func(fd int) error {
		n, err := unix.Pread(fd, w.buf[:], 0)
		text = w.buf[:max(n, 0)]
		return err
	})
	return text, err
}

// InTable calls look with the directory of the caller's descriptors, maybe several times. Nothing is found in
// that of an ended thread, so look must fail unless it finds something.
func (t *Thread) InTable(look func(dir int) error) error {
	return t.AsInit(func() error { return t.worker.peeks.use(entry{t.ID, "fd"}, unix.O_PATH, look) })
}

// FDInfo describes a descriptor of any process.
func (t *Thread) FDInfo(pid, fd int) (info *procfs.FDInfo, err error) {
	err = t.AsInit(func() error {
		text, err := t.worker.peek(pid, "fdinfo/"+strconv.Itoa(fd))
		switch {
		case err != nil:
		case len(text) > len(t.worker.buf)/8: // long ones, as with many locks, come in parts
			info, err = procfs.ReadFDInfo(pid, fd)
		default:
			info, err = procfs.ParseFDInfo(text)
		}
		return err
	})
	return info, err
}

// descriptors counts the caller's descriptors.
func (t *Thread) descriptors() (n int64, err error) {
	err = t.InTable(func(dir int) error {
		var table unix.Stat_t
		err := unix.Fstat(dir, &table)
		if n = table.Size; err != nil || n > 0 {
			return err
		}
		all, err := procfs.FDs(t.ID) // before Linux 6.2 the size does not tell
		n = int64(len(all))
		return err
	})
	return n, err
}

// FreeWatched returns the lowest free number whose writes are announced, as FindFree does.
func (t *Thread) FreeWatched() int { return t.FindFree(FirstWatched, LastWatched) }

// FindFree returns the lowest free descriptor number of a range. It returns -1 if there is no such number,
// or a standard stream is closed: programs reopen those by taking the lowest number.
func (t *Thread) FindFree(first, last int) int {
	number := none
	_ = t.InTable(func(dir int) error { // else there is none
		taken := func(n int) error {
			var st unix.Stat_t
			return unix.Fstatat(dir, strconv.Itoa(n), &st, unix.AT_SYMLINK_NOFOLLOW)
		}
		if err := errors.Join(taken(0), taken(1), taken(2)); err != nil {
			return err
		}
		for n := first; n <= last && number == none; n++ {
			if errors.Is(taken(n), unix.ENOENT) {
				number = n
			}
		}
		return nil
	})
	return number
}

// HasRoom reports whether the process may have another descriptor.
func (t *Thread) HasRoom() bool {
	var limit unix.Rlimit
	if unix.Prlimit(t.ID, unix.RLIMIT_NOFILE, nil, &limit) != nil || limit.Cur == 0 {
		return false
	}
	// Before Linux 6.2, counting would list all descriptors for each connection that a rank accepts.
	var st unix.Stat_t
	if errors.Is(unix.Lstat(procfs.FDPath(t.ID, int(limit.Cur-1)), &st), unix.ENOENT) { //nolint:gosec // at most fs.nr_open
		return true
	}
	n, err := t.descriptors()
	return err == nil && uint64(n) < limit.Cur //nolint:gosec // a count
}

// Crowded reports whether the caller has so many descriptors that the lowest free number may soon
// be one whose writes are announced.
func (t *Thread) Crowded() bool {
	n, err := t.descriptors()
	return err != nil || n >= FirstWatched-32
}

// ProcDir returns a descriptor (O_PATH) of /proc/TID, or -1. It stays the worker's. It may be of an earlier thread with that
// id, and then nothing is found in it.
func (t *Thread) ProcDir() int {
	fd := none
	_ = t.worker.peeks.use(entry{t.ID, ""}, unix.O_PATH, func(dir int) error { fd = dir; return nil }) // else there is none
	return fd
}

package witness

import (
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/intercept"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/arch"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/journal"
)

// onSeen is a call that is announced when it has a watched descriptor.
type onSeen struct {
	arg int // the descriptor
	// part says which bytes the call may change. Nil, or errAll: any, and maybe later on.
	part func(r *request) (at, n int64, err error)
}

var errAll = errors.New("changes will not be announced")

// callsOnSeen lists these calls by number.
func callsOnSeen() map[int32]onSeen {
	return map[int32]onSeen{
		unix.SYS_WRITE:           {0, (*request).written},
		unix.SYS_WRITEV:          {0, (*request).written},
		unix.SYS_PWRITE64:        {0, (*request).written},
		unix.SYS_PWRITEV:         {0, (*request).written},
		unix.SYS_PWRITEV2:        {0, (*request).written},
		unix.SYS_FTRUNCATE:       {0, func(r *request) (int64, int64, error) { return r.long(1), journal.ToEnd, nil }},
		unix.SYS_FALLOCATE:       {0, (*request).allocated},
		unix.SYS_IOCTL:           {0, (*request).controlled},
		unix.SYS_SENDFILE:        {0, nil},
		unix.SYS_SPLICE:          {2, nil},
		unix.SYS_COPY_FILE_RANGE: {2, nil},
		unix.SYS_DUP:             {0, (*request).duplicated},
		arch.SysDup2:             {0, (*request).duplicated},
		unix.SYS_DUP3:            {0, (*request).duplicated},
		unix.SYS_FCNTL:           {0, (*request).duplicated}, // F_DUPFD
		unix.SYS_MMAP:            {4, nil},                   // MAP_SHARED: what cannot be written now can after mprotect(2)
	}
}

// long returns an argument that is a position or a length.
func (r *request) long(n int) int64 { return int64(r.Args[n]) } //nolint:gosec // as the kernel takes it

// noteSeen notes what a call does through a descriptor whose writes are announced. It returns
// false for other calls.
func (r *request) noteSeen() bool {
	switch r.NR {
	case unix.SYS_IO_SUBMIT:
		r.noteSubmitted()
		return true
	case unix.SYS_PIDFD_GETFD:
		r.noteTaken()
		return true
	case unix.SYS_SENDMSG:
		r.noteSent()
		return true
	}
	c, ok := r.w.seen[r.NR]
	if !ok || !r.Watches(r.Int(c.arg)) || r.NR == unix.SYS_FCNTL && r.Int(1) == unix.F_SETFL {
		return false
	}
	number := r.Int(c.arg)
	if c.part == nil {
		r.noteAll(r.Thread.ID, number)
		return true
	}
	part := once(func() (int64, int64, error) { return c.part(r) })
	if r.isNoted(number, part) {
		return true
	}
	switch at, n, err := part(); {
	case errors.Is(err, errHarmless):
	case err != nil:
		r.noteAll(r.Thread.ID, number)
	default:
		r.onOpen(r.Thread.ID, number, func(fd int) error { return r.w.files.NoteWrite(fd, at, n) })
	}
	return true
}

// once repeats the first result of part: atPosition reports the writes of ended threads only once.
func once(part func() (at, n int64, err error)) func() (at, n int64, err error) {
	var at, n int64
	var err error
	known := false
	return func() (int64, int64, error) {
		if !known {
			at, n, err = part()
			known = true
		}
		return at, n, err
	}
}

// isNoted reports whether the journal has all that a call may change through a descriptor.
func (r *request) isNoted(number int, part func() (at, n int64, err error)) (noted bool) {
	err := r.Thread.InTable(func(dir int) (err error) {
		noted, err = r.w.files.IsNoted(journal.At{Dir: dir, Name: strconv.Itoa(number)}, part)
		return err
	})
	return noted && err == nil
}

// noteAll saves the whole file behind a descriptor of a process, if the descriptor is writable.
func (r *request) noteAll(pid, number int) {
	if info, err := r.Thread.FDInfo(pid, number); err != nil || info.Flags&unix.O_ACCMODE != unix.O_RDONLY {
		r.onOpen(pid, number, r.w.files.NoteUnannounced)
	}
}

// onOpen calls note for the file behind a descriptor of a process.
func (r *request) onOpen(pid, number int, note func(fd int) error) {
	fd, err := r.Thread.OpenLink(pid, "fd/"+strconv.Itoa(number))
	if errors.Is(err, intercept.ErrInvalid) {
		return // there is none
	}
	if err == nil {
		if fd = r.fileForInit(fd); fd != none {
			err = note(fd)
		}
	}
	if err != nil && !errors.Is(err, journal.ErrOutside) {
		r.Report(fmt.Errorf("%s may not go back: %w", r.Thread.ReadLink(unix.AT_FDCWD, procfs.FDPath(pid, number)), err))
	}
}

// written is onSeen.part for write(2) and its relatives.
func (r *request) written() (at, n int64, err error) {
	const most = 1 << 31 // one call writes less
	length := r.Args[2]
	if r.NR != unix.SYS_WRITE && r.NR != unix.SYS_PWRITE64 {
		if length = 0; uint32(r.Args[2]) > 1024 { //nolint:gosec // as the kernel takes it; UIO_MAXIOV
			return 0, 0, errHarmless
		}
		parts := make([]uint64, 2*r.Int(2)) // struct iovec
		if err := r.ReadWords(1, parts); err != nil {
			return 0, 0, err
		}
		for i := 1; i < len(parts); i += 2 {
			length += min(parts[i], most)
		}
	}
	n = int64(min(length, most)) //nolint:gosec // bounded
	if r.NR != unix.SYS_WRITE && r.NR != unix.SYS_WRITEV && r.long(3) != -1 {
		return r.long(3), n, nil
	}
	return r.atPosition(n)
}

// moving tracks each thread's last write at the position of a descriptor. The end of a write is not
// reported, and until then it may push another thread's write further.
type moving struct {
	sys  *kernel.Sys
	mu   sync.Mutex
	last map[int]move // by thread
}

type move struct {
	fd  int
	ino uint64
	n   int64
}

// atPosition returns where n bytes may land that are written at the position of the descriptor in argument 0.
func (r *request) atPosition(n int64) (at, most int64, err error) {
	tid, fd, m := r.Thread.ID, r.Int(0), &r.w.moving
	m.mu.Lock() // no next write may replace one that the position does not show yet
	defer m.mu.Unlock()
	info, err := r.Thread.FDInfo(tid, fd)
	if err != nil {
		return 0, 0, err
	}
	if _, known := m.last[tid]; !known && len(m.last)%256 == 255 {
		maps.DeleteFunc(m.last, func(tid int, _ move) bool { return unix.Kill(tid, 0) == unix.ESRCH })
	}
	m.last[tid], most = move{fd, info.Ino, n}, n
	for other, was := range m.last {
		if other == tid || was.ino != info.Ino {
			continue
		}
		// A thread that has ended, or closed the file, may have written since the position was read.
		if order, err := m.sys.Kcmp(tid, other, kernel.KcmpFile, uintptr(fd), uintptr(was.fd)); err != nil || order == 0 {
			if most += was.n; errors.Is(err, unix.ESRCH) || errors.Is(err, unix.EBADF) {
				delete(m.last, other)
			}
		}
	}
	return info.Pos, most, nil
}

// allocated is onSeen.part for fallocate(2).
func (r *request) allocated() (at, n int64, err error) {
	switch r.Int(1) &^ unix.FALLOC_FL_KEEP_SIZE {
	case 0: // only the length changes
		return 0, 0, nil
	case unix.FALLOC_FL_PUNCH_HOLE, unix.FALLOC_FL_ZERO_RANGE:
		return r.long(2), r.long(3), nil
	}
	return r.long(2), journal.ToEnd, nil // what follows moves
}

// controlled is onSeen.part for ioctl(2): file systems have their own ways to punch holes, and to
// share or exchange blocks.
func (r *request) controlled() (at, n int64, err error) {
	const moveExtents, atomicWrite = 'f'<<8 | 15, 0xf5 // EXT4_IOC_MOVE_EXT; the type of F2FS
	switch what := uint32(r.Args[1]); {                //nolint:gosec // as the kernel takes it
	case what == unix.FICLONE, what == unix.FICLONERANGE, what&0xffff == moveExtents, what>>8&0xff == atomicWrite:
		return 0, 0, errAll
	case what>>8&0xff == 'X' && what>>30&1 != 0: // of XFS, and not just a question; others know some of them
		return 0, 0, errAll
	}
	return 0, 0, errHarmless
}

// duplicated is onSeen.part for dup(2) and its relatives. A shell calls one for each >>, which must not cost a copy of
// the file. Clearing O_APPEND is announced under any number.
func (r *request) duplicated() (at, n int64, err error) {
	if (r.NR == arch.SysDup2 || r.NR == unix.SYS_DUP3) && r.Watches(r.Int(1)) {
		return 0, 0, errHarmless
	}
	if info, err := r.Thread.FDInfo(r.Thread.ID, r.Int(0)); err == nil && info.Flags&unix.O_APPEND != 0 {
		return 0, 0, errHarmless
	}
	return 0, 0, errAll
}

// noteSubmitted notes the files of io_submit(2), whose descriptors are in memory.
func (r *request) noteSubmitted() {
	const page = arch.PageSize
	var err error
	for at, left := r.Args[2], uint64(max(r.long(1), 0)); left > 0 && err == nil; {
		list := make([]uint64, min(left, max(1, (page-at%page)/8))) // up to the end of a page: the next one may not be there
		at, left, err = at+8*uint64(len(list)), left-uint64(len(list)), r.Read(at, kernel.Bytes(list))
		list = slices.Compact(list) // a checkpoint submits one request thousands of times
		for i := 0; i < len(list) && err == nil; i++ {
			err = r.noteIOCB(list[i])
		}
	}
	if err != nil && !errors.Is(err, unix.EFAULT) { // else the kernel stops here, too
		r.Report(fmt.Errorf("what process %d writes by io_submit may not go back: %w", r.TID, err))
	}
}

// noteIOCB notes the file of the request at an address.
func (r *request) noteIOCB(at uint64) error {
	const read, readv = 0, 7 // IOCB_CMD_PREAD, IOCB_CMD_PREADV; linux/aio_abi.h
	var iocb [48]byte
	if err := r.Read(at, iocb[:]); err != nil {
		return err
	}
	op, fd := binary.NativeEndian.Uint16(iocb[16:]), int(binary.NativeEndian.Uint32(iocb[20:]))
	switch {
	case op == read || op == readv:
	case r.Watches(fd):
		r.noteAll(r.Thread.ID, fd)
	default:
		seekCall{r}.noteOverwrite(fd, func(_, _ int64) int64 { return int64(binary.NativeEndian.Uint64(iocb[40:])) }) //nolint:gosec // aio_offset
	}
	return nil
}

// noteSent notes the files whose descriptors sendmsg(2) passes on: they get other numbers.
func (r *request) noteSent() {
	const most = 1 << 17 // the kernel takes no more, as a rule (optmem_max)
	var header [6]uint64 // struct msghdr, up to the length of its control messages
	err := r.ReadWords(1, header[:])
	control := make([]byte, min(header[5], most))
	if err == nil && len(control) > 0 {
		err = r.Read(header[4], control)
	}
	if err != nil {
		if !errors.Is(err, unix.EFAULT) && r.Waits() { // else the call fails, or is over
			r.Report(fmt.Errorf("what is written through descriptors that process %d passes on may not go back: %w", r.TID, err))
		}
		return
	}
	for _, fd := range passedDescriptors(control) {
		if r.Watches(fd) {
			r.noteAll(r.Thread.ID, fd)
		}
	}
}

// passedDescriptors returns the descriptors in control messages that a program wrote. Like the kernel, it ignores
// bytes that make no whole descriptor or header. Source: net/core/scm.c.
func passedDescriptors(control []byte) (fds []int) {
	order := binary.NativeEndian
	for len(control) >= unix.SizeofCmsghdr {
		size, level, kind := order.Uint64(control), order.Uint32(control[8:]), order.Uint32(control[12:])
		if size < unix.SizeofCmsghdr || size > uint64(len(control)) {
			return nil // EINVAL
		}
		data := control[unix.SizeofCmsghdr:size]
		control = control[min(unix.CmsgSpace(len(data)), len(control)):]
		for ; level == unix.SOL_SOCKET && kind == unix.SCM_RIGHTS && len(data) >= 4; data = data[4:] {
			fds = append(fds, int(order.Uint32(data)))
		}
	}
	return fds
}

// noteTaken notes the file of pidfd_getfd(2).
func (r *request) noteTaken() {
	if info, err := r.Thread.FDInfo(r.Thread.ID, r.Int(0)); err == nil && info.PID > 0 && r.w.Layer.MayWatch(r.Int(1)) {
		r.noteAll(info.PID, r.Int(1))
	}
}

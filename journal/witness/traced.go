package witness

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"os"
	"slices"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/internal/sigtrace"
)

// tracedCalls stand in for the listeners where kernel.InterceptsByPtrace. Init cannot trace its own threads, so
// the starter has no filter: each process that it starts installs one. Safe for concurrent use.
type tracedCalls struct {
	*sigtrace.Calls
	first []unix.SockFilter

	mu       sync.Mutex
	byFilter []*listener // by SECCOMP_RET_DATA
}

// trace has the tracer intercept the calls of the processes that start from now on.
func (w *Witness) trace(rules []rule) error {
	// A restart rebuilds containers by injected calls, which are not announced.
	ours, _ := os.Readlink(procfs.Path(procfs.Self, "ns/user")) // else every process counts as different
	tracer, calls, err := sigtrace.Intercept(func(pid int) {
		if theirs, err := os.Readlink(procfs.Path(pid, "ns/user")); theirs != ours && !errors.Is(err, fs.ErrNotExist) {
			w.mixed.Store(true)
		}
	})
	if err != nil {
		return err
	}
	traced := &tracedCalls{Calls: calls, first: filter(rules, unix.SECCOMP_RET_TRACE), byFilter: []*listener{{interceptor: calls}}}
	w.tracer, w.listeners, w.refilter.traced = tracer, &listeners{traced: traced}, traced
	return nil
}

// Interception is the pid1.Interception of the witness. Where /proc does not count seccomp filters, it intercepts calls
// even without a journal: else a checkpoint would miss the program's own.
func (w *Witness) Interception() (first []unix.SockFilter, attach func(pid int) error) {
	w.refilter.dropCommon()
	if w.turns == nil && (w.network != nil || !kernel.SeccompCount.Available()) {
		_ = w.intercept(nil, func() {}) // where that is forbidden, so are the program's filters
	}
	if w.network != nil && w.listeners == nil { // other users could reach its ports
		return filter(nil, 0), func(int) error {
			return fmt.Errorf("intercept its socket calls, which a job without network namespaces needs (see lam doctor): %w", unix.EPERM)
		}
	}
	if w.listeners == nil || w.listeners.traced == nil {
		return nil, nil
	}
	return w.listeners.traced.first, w.listeners.traced.Attach
}

// next waits for a call, and returns it with the numbers that its filter watches.
func (t *tracedCalls) next(c *kernel.Announced) (*listener, error) {
	err := kernel.ErrGone
	for errors.Is(err, kernel.ErrGone) {
		err = t.Next(c)
	}
	i := t.Filter(c.ID)
	t.mu.Lock()
	defer t.mu.Unlock()
	if i >= len(t.byFilter) { // of the program's own filter
		i = 0
	}
	return t.byFilter[i], err
}

// actionFor returns how a filter that watches some numbers announces its calls; false if there are too many such filters.
// t may be nil.
func (t *tracedCalls) actionFor(n numbers) (uint32, bool) {
	if t == nil {
		return unix.SECCOMP_RET_USER_NOTIF, true
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	i := slices.IndexFunc(t.byFilter, func(l *listener) bool { return slices.Equal(l.numbers, n) })
	if i < 0 {
		i, t.byFilter = len(t.byFilter), append(t.byFilter, &listener{interceptor: t.Calls, numbers: n})
	}
	return unix.SECCOMP_RET_TRACE | uint32(i), i <= unix.SECCOMP_RET_DATA //nolint:gosec // checked
}

// renumber moves a descriptor that the caller has just opened to a number whose writes are announced, or else has the file
// saved. It returns the number.
func (t *tracedCalls) renumber(r *request, fd int, cloexec bool) int {
	dup := uint64(unix.F_DUPFD)
	if cloexec {
		dup = unix.F_DUPFD_CLOEXEC
	}
	if !holdsRecordLock(int(r.TID), fd) { // which closing any descriptor of the file would release
		if moved, err := t.Make(r.ID, unix.SYS_FCNTL, uint64(fd), dup, firstSeen); err == nil { //nolint:gosec // a descriptor
			if isSeen(moved) {
				fd, moved = moved, fd
			}
			_, _ = t.Make(r.ID, unix.SYS_CLOSE, uint64(moved)) //nolint:gosec // likewise; nothing was written
		}
	}
	if !r.calls.watches(fd) {
		r.onOpen(int(r.TID), fd, r.files.NoteUnannounced)
	}
	return fd
}

// holdsRecordLock reports whether a thread may have a lock on the file behind fd, through another descriptor.
func holdsRecordLock(tid, fd int) bool {
	file, _ := identify(procfs.FDPath(tid, fd))
	all, err := procfs.FDs(tid)
	return err != nil || slices.ContainsFunc(all, func(other int) bool {
		if its, _ := identify(procfs.FDPath(tid, other)); other == fd || its != file {
			return false
		}
		info, err := procfs.ReadFDInfo(tid, other)
		return err != nil || len(info.Locks) > 0
	})
}

// callWith is the function of that name for a traced caller, which makes the call itself.
func (t *tracedCalls) callWith(r *request, to netip.AddrPort) {
	const port, inet, inet6 = 2, 4, 8 // offsets in struct sockaddr_in and sockaddr_in6
	raw := make([]byte, min(r.arg(2), unix.SizeofSockaddrInet6))
	info, err := r.info(int(r.TID), r.arg(0))
	if err != nil || r.read(r.Args[1], raw) != nil {
		r.goOn() // the call fails
		return
	}
	binary.BigEndian.PutUint16(raw[port:], to.Port())
	if addr := to.Addr().As16(); binary.NativeEndian.Uint16(raw) == unix.AF_INET {
		copy(raw[inet:], addr[12:])
	} else {
		copy(raw[inet6:], addr[:])
	}
	var at uint64
	if r.rights.asInit(func() (err error) { at, err = t.Stack(r.ID, raw); return err }) != nil {
		r.complete(0, unix.EFAULT)
		return
	}
	setFlags := func(flags int) { _, _ = t.Make(r.ID, unix.SYS_FCNTL, r.Args[0], unix.F_SETFL, uint64(flags)) } //nolint:gosec // it is open
	waits := r.NR == unix.SYS_CONNECT && info.Flags&unix.O_NONBLOCK == 0
	if waits {
		setFlags(info.Flags | unix.O_NONBLOCK)
	}
	_, err = t.Make(r.ID, uint64(r.NR), r.Args[0], at, uint64(len(raw))) //nolint:gosec // the number of a call
	if waits {
		setFlags(info.Flags)
	}
	var errno unix.Errno
	if errors.Is(err, errors.ErrUnsupported) { // its own address would lead to another machine
		err = unix.EADDRNOTAVAIL
	}
	if err != nil && !errors.As(err, &errno) || waits && (errno == unix.EINPROGRESS || errno == unix.EALREADY) {
		r.goOn() // connect(2) now ignores its address, and waits for the result
		return
	}
	r.complete(0, errno)
}

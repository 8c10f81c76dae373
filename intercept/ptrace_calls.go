package intercept

import (
	"encoding/binary"
	"errors"
	"net/netip"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/intercept/sigtrace"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/process/ptrace"
)

// openInRange has the caller make its call, and move the descriptor.
func (t *ptraceBackend) openInRange(c *Call, o Opening) bool {
	fd, err := t.open(c, o)
	if o.Made != nil {
		o.Made()
	}
	if err != nil {
		return false
	}
	caller, dup := tracee{c, t.Calls}, unix.F_DUPFD
	if o.CloseOnExec {
		dup = unix.F_DUPFD_CLOEXEC
	}
	if c.NR == unix.SYS_SOCKET || !holdsRecordLock(c.Thread.ID, fd) { // which closing any descriptor of the file would release
		if moved, err := caller.call(unix.SYS_FCNTL, fd, dup, o.First); err == nil {
			if moved <= o.Last {
				fd, moved = moved, fd
			}
			_, _ = caller.call(unix.SYS_CLOSE, moved) // nothing was written
		}
	}
	if o.Missed != nil && !c.Watches(fd) {
		o.Missed(c, c.Thread.ID, fd)
	}
	c.Return(fd, 0)
	return true
}

// open returns the caller's new descriptor.
func (t *ptraceBackend) open(c *Call, o Opening) (int, error) {
	if !o.Substitutes {
		return t.Make(c.ID, uint64(c.NR), c.Args[:]...)
	}
	fd, err := o.Open()
	if err != nil {
		return none, err
	}
	defer unix.Close(fd) //nolint:errcheck // the caller has its copy
	return tracee{c, t.Calls}.receiveFD(fd, o.CloseOnExec)
}

func (t *ptraceBackend) continueAndAmend(c *Call, amend func(result int)) { t.Observe(c.ID, amend) }

// holdsRecordLock reports whether a thread may have a lock on the file behind fd, through another descriptor.
func holdsRecordLock(tid, fd int) bool {
	identify := func(fd int) [3]uint64 {
		var st unix.Statx_t
		_ = unix.Statx(unix.AT_FDCWD, procfs.FDPath(tid, fd), unix.AT_STATX_DONT_SYNC, unix.STATX_INO, &st) // zeros, then
		return [3]uint64{uint64(st.Dev_major), uint64(st.Dev_minor), st.Ino}
	}
	file := identify(fd)
	all, err := procfs.FDs(tid)
	return err != nil || slices.ContainsFunc(all, func(other int) bool {
		if other == fd || identify(other) != file {
			return false
		}
		info, err := procfs.ReadFDInfo(tid, other)
		return err != nil || len(info.Locks) > 0
	})
}

// redirect has the caller make the call itself.
func (t *ptraceBackend) redirect(c *Call, _ int, to netip.AddrPort) {
	const port, inet, inet6 = 2, 4, 8 // offsets in struct sockaddr_in and sockaddr_in6
	raw := make([]byte, min(c.Int(2), unix.SizeofSockaddrInet6))
	info, err := c.Thread.FDInfo(c.Thread.ID, c.Int(0))
	if err != nil || c.Read(c.Args[1], raw) != nil {
		c.Continue() // the call fails
		return
	}
	binary.BigEndian.PutUint16(raw[port:], to.Port())
	if addr := to.Addr().As16(); binary.NativeEndian.Uint16(raw) == unix.AF_INET {
		copy(raw[inet:], addr[12:])
	} else {
		copy(raw[inet6:], addr[:])
	}
	var at uint64
	if c.Thread.AsInit(func() (err error) { at, err = t.Stack(c.ID, raw); return err }) != nil {
		c.Return(0, unix.EFAULT)
		return
	}
	setFlags := func(flags int) { _, _ = t.Make(c.ID, unix.SYS_FCNTL, c.Args[0], unix.F_SETFL, uint64(flags)) } //nolint:gosec // it is open
	waits := c.NR == unix.SYS_CONNECT && info.Flags&unix.O_NONBLOCK == 0
	if waits {
		setFlags(info.Flags | unix.O_NONBLOCK)
	}
	_, err = t.Make(c.ID, uint64(c.NR), c.Args[0], at, uint64(len(raw))) //nolint:gosec // the number of a call
	if waits {
		setFlags(info.Flags)
	}
	var errno unix.Errno
	if errors.Is(err, errors.ErrUnsupported) { // its own address would lead to another machine
		err = unix.EADDRNOTAVAIL
	}
	if err != nil && !errors.As(err, &errno) || waits && (errno == unix.EINPROGRESS || errno == unix.EALREADY) {
		c.Continue() // connect(2) now ignores its address, and waits for the result
		return
	}
	c.Return(0, errno)
}

func (t *ptraceBackend) mustYield(c *Call) bool { return t.Pending(c.ID) }

func (t *ptraceBackend) yield(c *Call, _ unix.Errno) { t.Repeat(c.ID) }

func (t *ptraceBackend) awaitInput(c *Call, number int, limit time.Duration, expired unix.Errno) bool {
	return t.Await(c.ID, number, limit, expired) == nil
}

func (t *ptraceBackend) takeFD(c *Call, number int) (int, error) {
	st, err := procfs.ReadStatus(c.Thread.ID)
	if err != nil {
		return none, err
	}
	return tracee{c, t.Calls}.sendFD(st.Tgid, number)
}

func (t *ptraceBackend) giveFD(c *Call, fd int, cloexec bool) {
	number, err := tracee{c, t.Calls}.receiveFD(fd, cloexec)
	_ = unix.Close(fd) // the caller has its copy
	c.Finish(number, err)
}

// tracee is a caller that is made to make other calls. Its kernel cannot copy a descriptor from or into another process, so
// it passes descriptors through a unix socket.
type tracee struct {
	*Call
	traced *sigtrace.Calls
}

// call has the caller make another call first.
func (c tracee) call(nr uint64, args ...int) (int, error) {
	words := make([]uint64, len(args))
	for i, arg := range args {
		words[i] = uint64(arg) //nolint:gosec // as the kernel takes it
	}
	return c.traced.Make(c.ID, nr, words...)
}

// stack is sigtrace.Calls.Stack.
func (c tracee) stack(data []byte) (int, error) {
	at, err := c.traced.Stack(c.ID, data)
	return int(at), err //nolint:gosec // an address of user space
}

// connectBack gives process pid a socket that is connected to ours. It is the lowest descriptor that was free.
func (c tracee) connectBack(pid int) (ours, theirs int, err error) {
	if theirs, err = c.call(unix.SYS_SOCKET, unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, 0); err != nil {
		return none, none, err
	}
	ours, err = ptrace.Meet(pid, time.Second, func(name string) error {
		address := append(binary.NativeEndian.AppendUint16(nil, unix.AF_UNIX), "\x00"+name...)
		at, err := c.stack(address)
		if err == nil {
			_, err = c.call(unix.SYS_CONNECT, theirs, at, len(address))
		}
		return err
	})
	if err != nil {
		_, _ = c.call(unix.SYS_CLOSE, theirs) // else it has been killed
	}
	return ours, theirs, err
}

// pass has the caller send or receive one byte and one descriptor, and returns the number of that.
func (c tracee) pass(nr uint64, through, fd, flags int) (int, error) {
	const header, vector, number = 56, 16, 16 // struct msghdr, struct iovec; the offset in the control message
	rights := unix.UnixRights(fd)
	at, err := c.stack(make([]byte, header+vector+len(rights)+1))
	if err != nil {
		return none, err
	}
	control := at + header + vector
	var words []uint64
	for _, w := range []int{0, 0, at + header, 1, control, len(rights), 0, control + len(rights), 1} {
		words = append(words, uint64(w)) //nolint:gosec // addresses and sizes
	}
	if _, err = c.stack(slices.Concat(kernel.Bytes(words), rights, []byte{0})); err == nil {
		_, err = c.call(nr, through, at, flags)
	}
	if err == nil {
		err = c.sys.ReadMem(c.Thread.ID, uint64(control), rights) //nolint:gosec // an address
	}
	return int(int32(binary.NativeEndian.Uint32(rights[number:]))), err //nolint:gosec // a descriptor
}

func (c tracee) sendFD(pid, number int) (int, error) {
	ours, theirs, err := c.connectBack(pid)
	if err != nil {
		return none, err
	}
	defer unix.Close(ours) //nolint:errcheck // nothing was written
	_, err = c.pass(unix.SYS_SENDMSG, theirs, number, unix.MSG_NOSIGNAL)
	if _, closed := c.call(unix.SYS_CLOSE, theirs); err != nil || closed != nil {
		return none, errors.Join(err, closed)
	}
	m, _, err := c.sys.TakeMessage(ours, make([]byte, 1), 0)
	if err != nil || len(m.Rights) == 0 {
		return none, errors.Join(err, unix.EMFILE)
	}
	return m.Rights[0], nil
}

func (c tracee) receiveFD(fd int, cloexec bool) (int, error) {
	st, err := procfs.ReadStatus(c.Thread.ID)
	if err != nil {
		return none, err
	}
	ours, theirs, err := c.connectBack(st.Tgid)
	if err != nil {
		return none, err
	}
	defer unix.Close(ours) //nolint:errcheck // the byte has been read
	got := none
	if err = c.sys.SendFDs(ours, []int{fd}); err == nil {
		got, err = c.pass(unix.SYS_RECVMSG, theirs, none, unix.MSG_CMSG_CLOEXEC)
	}
	if err != nil || got == none {
		_, _ = c.call(unix.SYS_CLOSE, theirs) // else it has been killed
		return none, errors.Join(err, unix.EMFILE)
	}
	flags := 0
	if cloexec {
		flags = unix.O_CLOEXEC
	}
	_, err = c.call(unix.SYS_DUP3, got, theirs, flags)
	_, closed := c.call(unix.SYS_CLOSE, got)
	return theirs, errors.Join(err, closed)
}

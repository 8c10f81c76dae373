package intercept

import (
	"errors"
	"net/netip"
	"os"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/procfs"
)

func (*notifyBackend) takeFD(c *Call, number int) (fd int, err error) {
	if w := c.Thread.worker; w == nil {
		fd, err = c.sys.DupFrom(c.Thread.ID, number)
	} else {
		err = w.peeks.use(entry{c.Thread.ID, pidfdEntry}, 0, func(pidfd int) (err error) {
			fd, err = c.sys.PidfdGetfd(pidfd, c.Thread.ID, number)
			return err
		})
	}
	if err == nil { // it is the first thread of its process
		return fd, nil
	}
	st, err := procfs.ReadStatus(c.Thread.ID)
	if err != nil {
		return none, err
	}
	return c.sys.DupFrom(st.Tgid, number)
}

func (*notifyBackend) giveFD(c *Call, fd int, cloexec bool) {
	deliver(c, &delivery{fd: fd, put: func(c *Call) (int, error) { return c.calls.seccomp.Give(c.ID, fd, cloexec) }})
}

func (s *notifyBackend) openInRange(c *Call, o Opening) bool {
	fd, err := o.Open()
	if o.Made != nil {
		o.Made()
	}
	if err != nil {
		return false
	}
	deliver(c, &delivery{fd: fd, put: func(c *Call) (int, error) {
		if n := s.giveInRange(c, fd, o); n != none {
			return n, nil
		}
		if !c.Waits() {
			return none, kernel.ErrGone
		}
		if o.Missed != nil {
			o.Missed(c, os.Getpid(), fd)
		}
		return c.calls.seccomp.Give(c.ID, fd, o.CloseOnExec)
	}})
	return true
}

// giveInRange returns the caller's new descriptor, or none.
func (s *notifyBackend) giveInRange(c *Call, fd int, o Opening) int {
	s.giving.Lock()
	defer s.giving.Unlock()
	n := o.Free(c)
	if n == none || c.calls.seccomp.GiveAs(c.ID, fd, n, o.CloseOnExec) != nil { // above its limit
		return none
	}
	return n
}

// deliver ends a call with a new descriptor.
func deliver(c *Call, d *delivery) {
	if c.hold != nil {
		c.replay(true, d.answer, func() { go d.discard() }) // closing may wait for a file server
		return
	}
	d.answer(c)
	d.discard()
}

// delivery is an open file on its way to the caller, who gets it once, however often it asks.
type delivery struct {
	put func(*Call) (int, error) // returns the caller's new descriptor, or an error of kernel.Announcer.Give

	mu     sync.Mutex
	fd     int // ours; none once the result is known
	number int
	errno  unix.Errno
}

func (d *delivery) answer(c *Call) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.fd != none {
		n, err := d.put(c)
		if errors.Is(err, kernel.ErrGone) {
			return
		}
		if !errors.As(err, &d.errno) {
			d.number = n
		}
		d.close()
	}
	c.Report(c.calls.Answer(c.ID, int64(d.number), d.errno))
}

// discard closes the file if the caller was killed before it got it.
func (d *delivery) discard() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.close()
}

func (d *delivery) close() {
	if d.fd != none {
		_ = unix.Close(d.fd) // nothing was written
		d.fd = none
	}
}

// redirect makes the call on the caller's socket.
func (s *notifyBackend) redirect(c *Call, family int, at netip.AddrPort) {
	if !c.GetsAnswer() && !c.Commit() {
		return
	}
	fd, to := none, kernel.Sockaddr(family, at)
	err := c.Thread.AsInit(func() (err error) { fd, err = s.takeFD(c, c.Int(0)); return err })
	if err != nil {
		c.Continue() // there is no such descriptor
		return
	}
	flags, _ := unix.FcntlInt(uintptr(fd), unix.F_GETFL, 0)          // it is open
	kind, _ := unix.GetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_TYPE) // the call reports what is no socket
	begun := false
	switch {
	case c.NR == unix.SYS_BIND:
		err = unix.Bind(fd, to)
	case kind != unix.SOCK_STREAM || flags&unix.O_NONBLOCK != 0:
		err = unix.Connect(fd, to)
	default:
		begun, err = beginConnect(fd, flags, to)
	}
	_ = unix.Close(fd) // before the caller may close its own
	if begun {
		c.Continue() // connect(2) now ignores its address, and waits for the result
		return
	}
	c.Finish(0, err)
}

// beginConnect connects a blocking socket without waiting, and reports whether that is still under way.
func beginConnect(fd, flags int, to unix.Sockaddr) (bool, error) {
	if _, err := unix.FcntlInt(uintptr(fd), unix.F_SETFL, flags|unix.O_NONBLOCK); err != nil {
		return false, err
	}
	err := unix.Connect(fd, to)
	_, back := unix.FcntlInt(uintptr(fd), unix.F_SETFL, flags)
	return errors.Is(err, unix.EINPROGRESS) || errors.Is(err, unix.EALREADY), errors.Join(err, back)
}

func (s *notifyBackend) continueAndAmend(c *Call, amend func(result int)) {
	if c.hold = s.layer.tracer.Claim(c.calls, &c.Announced); c.hold != nil {
		c.hold.Observe(amend)
	}
	if c.Waits() {
		c.Continue()
	}
}

func (*notifyBackend) mustYield(c *Call) bool {
	if c.calls.Interruptible() {
		return false
	}
	// Only a pending signal turns the sleep into a killable one. Source: kernel/seccomp.c, seccomp_do_user_notification.
	st, err := procfs.ReadThreadStat(c.Thread.ID)
	return err == nil && st.State == 'D'
}

func (*notifyBackend) yield(c *Call, result unix.Errno) {
	if !c.calls.Interruptible() {
		c.Return(0, result)
	}
}

func (*notifyBackend) awaitInput(*Call, int, time.Duration, unix.Errno) bool { return false }

package addresses

import (
	"cmp"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/intercept"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/netcall"
	"github.com/lampause/lampause/internal/proc"
)

// accept answers accept(2) and accept4(2).
func (c *socketCall) accept() {
	flags := 0
	if c.NR == unix.SYS_ACCEPT4 {
		flags = c.Int(3)
	}
	if flags&^(unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK) != 0 {
		c.Return(0, unix.EINVAL)
		return
	}
	reply, fd, ok := c.nextClient()
	for began := time.Now(); ok && reply.Errno == unix.EAGAIN && !c.committed; {
		if ok = c.awaitClient(began); ok {
			reply, fd, ok = c.nextClient()
		}
	}
	if !ok {
		return
	}
	switch c.network.waited.Delete(c.TID); {
	case reply.Errno == unix.EAGAIN: // another thread was faster
		c.repeat()
	case fd == none:
		c.finish(0, cmp.Or(reply.Errno, unix.ENOBUFS))
	default:
		err := unix.SetNonblock(fd, flags&unix.SOCK_NONBLOCK != 0)
		if err == nil && c.Args[1] != 0 {
			err = c.writeAddress(c.Args[1], c.Args[2], formatAddress(c.family, reply.Addr))
		}
		if c.closeSocket(); err != nil {
			_ = unix.Close(fd) // as the kernel would
			c.finish(0, err)
			return
		}
		c.GiveFD(fd, flags&unix.SOCK_CLOEXEC != 0)
	}
}

// nextClient asks for a connection. If there was only a stranger's, a program that may have polled must not be left waiting.
func (c *socketCall) nextClient() (reply netcall.Reply, fd int, ok bool) {
	if c.fetchSocket() == nil && c.network.accepting.Load() == 0 && isIdle(c.socket) {
		return netcall.Reply{Errno: unix.EAGAIN}, none, true
	}
	c.SetReady(true)
	c.network.accepting.Add(1)
	if reply, fd, ok = c.ask(netcall.Request{Op: netcall.Accept, MPI: c.hasMPI()}); !ok {
		return reply, fd, false
	}
	c.network.accepting.Add(-1)
	c.SetReady(false)
	flags, _ := c.sys.FileFlags(c.socket) // it is open
	if _, waited := c.network.waited.Load(c.TID); reply.Errno == unix.ECONNABORTED && (waited || flags&unix.O_NONBLOCK != 0) {
		reply.Errno = unix.EAGAIN
	}
	return reply, fd, true
}

// isIdle reports whether a listener has no connection in its queue.
func isIdle(fd int) bool {
	var sys *kernel.Sys
	ready, err := sys.Poll(fd, unix.POLLIN, 0)
	return err == nil && ready == 0
}

// askAgain is how often a waiting accept(2) looks for a connection that a killed process has taken out of the queue.
const askAgain = 5 * time.Second

// awaitClient waits as accept(2) would since began. It returns false if the call has ended instead.
func (c *socketCall) awaitClient(began time.Time) bool {
	flags, _ := c.sys.FileFlags(c.socket)                     // it is open
	limit, _ := c.sys.SockTimeout(c.socket, unix.SO_RCVTIMEO) // likewise
	for asked := time.Now(); flags&unix.O_NONBLOCK == 0 && (limit == 0 || time.Since(began).Microseconds() < limit); {
		if c.network.waited.Store(c.TID, true); c.awaitsItself(time.Duration(limit) * time.Microsecond) {
			return false
		}
		if ready, err := c.sys.Poll(c.socket, unix.POLLIN, int(intercept.LookEvery.Milliseconds())); ready != 0 || err != nil || time.Since(asked) > askAgain {
			return true
		}
		if c.MustYield() {
			c.yield(proc.Interrupted)
			return false
		}
	}
	c.finish(0, unix.EAGAIN)
	return false
}

// awaitsItself asks the caller to wait and repeat its call, and reports whether it does. limit may be 0 for none.
func (c *socketCall) awaitsItself(limit time.Duration) bool {
	expired := unix.EAGAIN
	if limit == 0 {
		limit, expired = askAgain, proc.Restart
	}
	return c.AwaitInput(c.Int(0), limit, expired)
}

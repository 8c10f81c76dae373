package addresses

import (
	"cmp"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/intercept"
	"github.com/lampause/lampause/intercept/netcall"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/process/ptrace"
)

// acceptCall is accept(2) or accept4(2).
type acceptCall struct {
	*socketCall
	flags int
	began time.Time
}

// decodeAccept leaves the calls that fail to the kernel.
func (c *socketCall) decodeAccept() func() {
	a := acceptCall{socketCall: c, began: time.Now()}
	if c.NR == unix.SYS_ACCEPT4 {
		a.flags = c.Int(3)
	}
	if a.flags&^(unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK) != 0 || c.identify() != "TCP" || !c.Thread.HasRoom() {
		return nil
	}
	c.prompt = true
	return a.requestClient
}

// requestClient asks the supervisor for a connection, if there may be one.
func (c acceptCall) requestClient() {
	if c.fetchSocket() == nil && c.network.accepting.Load() == 0 && isIdle(c.socket) {
		c.retry()
		return
	}
	c.SetReady(true)
	c.network.accepting.Add(1)
	c.send(netcall.Request{Op: netcall.Accept, MPI: c.hasMPI()}, func(reply netcall.Reply, fd int, ok bool) {
		c.network.accepting.Add(-1)
		if c.SetReady(false); ok {
			c.takeReply(reply, fd)
		}
	})
}

func (c acceptCall) takeReply(reply netcall.Reply, fd int) {
	_, waited := c.network.waited.LoadAndDelete(c.TID)
	if reply.Errno == unix.ECONNABORTED && !isIdle(c.socket) {
		if c.committed = false; c.Uncommit() {
			c.requestClient()
		}
		return
	}
	// After only a stranger's connection, a program that may have polled must not be left waiting.
	if reply.Errno == unix.EAGAIN || reply.Errno == unix.ECONNABORTED && (waited || !isBlocking(c.socket)) {
		c.retry()
		return
	}
	if fd == none {
		c.finish(0, cmp.Or(reply.Errno, unix.ENOBUFS))
		return
	}
	c.network.Histories.inherit(c.socket, fd)
	var err error
	if c.flags&unix.SOCK_NONBLOCK != 0 {
		err = c.sys.SetFileFlags(fd, unix.O_NONBLOCK)
	}
	if err == nil && c.Args[1] != 0 {
		err = c.writeAddress(c.Args[1], c.Args[2], formatAddress(c.family, reply.Addr))
	}
	if c.closeSocket(); err != nil {
		_ = unix.Close(fd) // as the kernel would
		c.finish(0, err)
		return
	}
	c.GiveFD(fd, c.flags&unix.SOCK_CLOEXEC != 0)
}

func isBlocking(fd int) bool {
	var sys *kernel.Sys
	flags, _ := sys.FileFlags(fd) // it is open
	return flags&unix.O_NONBLOCK == 0
}

// retry continues a call that has found no connection.
func (c acceptCall) retry() {
	if !isBlocking(c.socket) {
		c.finish(0, unix.EAGAIN)
	} else if c.Uncommit() && c.Waits() {
		c.committed = false
		c.spawn(c.awaitClient)
	}
}

// isIdle reports whether a listener has no connection in its queue.
func isIdle(fd int) bool {
	var sys *kernel.Sys
	ready, err := sys.Poll(fd, unix.POLLIN, 0)
	return err == nil && ready == 0
}

// awaitClient waits as accept(2) would.
func (c acceptCall) awaitClient() {
	if c.network.waited.Store(c.TID, true); c.awaitReadable(c.began) {
		c.requestClient()
	}
}

// awaitReadable waits as a call on a blocking socket would since began. It returns false if the call has ended instead.
func (c *socketCall) awaitReadable(began time.Time) bool {
	micros, _ := c.sys.SockTimeout(c.socket, unix.SO_RCVTIMEO) // it is open
	limit, expired, interrupted := time.Duration(micros)*time.Microsecond, unix.EAGAIN, ptrace.InterruptedTimed
	if micros == 0 {
		limit, expired, interrupted = time.Hour, ptrace.Restart, ptrace.Interrupted
	}
	if c.AwaitInput(c.Int(0), limit, expired) {
		return false
	}
	for micros == 0 || time.Since(began) < limit {
		if ready, err := c.sys.Poll(c.socket, unix.POLLIN, int(intercept.LookEvery.Milliseconds())); ready != 0 || err != nil {
			return true
		}
		if c.MustYield() {
			c.yield(interrupted)
			return false
		}
	}
	c.finish(0, unix.EAGAIN)
	return false
}

package addresses

import (
	"errors"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/intercept"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/netcall"
	"github.com/lampause/lampause/internal/proc"
)

const none = -1

// socketCall is a call that a goroutine of its own answers.
type socketCall struct {
	*intercept.Call
	network   *Network
	sys       *kernel.Sys
	family    int
	socket    int  // our duplicate of the first argument, or none
	committed bool // see commit
}

// ask has the supervisor make a call, and returns the descriptor that comes with the reply. ok is false if the call has
// ended instead.
func (c *socketCall) ask(q netcall.Request) (reply netcall.Reply, fd int, ok bool) {
	changes := q.Op == netcall.Bind || q.Op == netcall.Listen
	var err error
	if q.Op != netcall.Interface {
		err = c.fetchSocket()
	}
	if errors.Is(err, errors.ErrUnsupported) && (q.Op == netcall.SockName || q.Op == netcall.PeerName) {
		c.Continue() // it has a filter of its own, and so no socket of the job
	} else if err != nil {
		c.finish(0, err)
	}
	if err != nil || changes && !c.commit() {
		return reply, none, false
	}
	q.Sure = c.GetsAnswer()
	line, err := c.network.supervisor.Call(q, c.socket)
	if err == nil {
		defer line.Close()
	}
	for err == nil {
		for !line.Await(intercept.LookEvery) {
			if !c.committed && c.MustYield() {
				_ = unix.Shutdown(int(line), unix.SHUT_WR) // the reply follows at once
			}
		}
		reply = netcall.Reply{}
		var fds [2]int
		if fds, err = line.Receive(&reply); err == nil && reply.Errno == unix.ECANCELED {
			c.yield(proc.Restart)
			return reply, none, false
		}
		if err == nil && !reply.Ready {
			c.network.notePlain(reply, fds[0], c.socket)
			return reply, fds[0], true
		}
		if !c.commit() {
			return reply, none, false
		}
		if err == nil {
			err = line.Send(nil)
		}
	}
	c.finish(0, unix.ENOBUFS) // one of the two is out of descriptors, or the pod ends
	return reply, none, false
}

// repeat ends a committed call that has had no effect. A socket that blocks must not return EAGAIN.
func (c *socketCall) repeat() {
	flags, _ := c.sys.FileFlags(c.socket) // it is open
	switch {
	case flags&unix.O_NONBLOCK != 0:
		c.finish(0, unix.EAGAIN)
	case c.Uncommit():
		c.committed = false
		c.accept()
	}
}

// closeSocket precedes the answer, after which the caller may close its own descriptor.
func (c *socketCall) closeSocket() {
	if c.socket != none {
		_ = unix.Close(c.socket) // a duplicate
		c.socket = none
	}
}

// commit is Commit, and remembers the result.
func (c *socketCall) commit() bool {
	c.committed = c.Commit()
	return c.committed
}

func (c *socketCall) yield(result unix.Errno) {
	c.closeSocket()
	c.Yield(result)
}

func (c *socketCall) finish(result int, err error) {
	c.closeSocket()
	c.Finish(result, err)
}

// fetchSocket takes a duplicate of the first argument, once.
func (c *socketCall) fetchSocket() error {
	if c.socket != none {
		return nil
	}
	fd, err := c.TakeFD(c.Int(0))
	if err == nil {
		c.socket = fd
	}
	return err
}

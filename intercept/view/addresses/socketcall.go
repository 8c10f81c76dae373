package addresses

import (
	"errors"
	"sync/atomic"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/intercept"
	"github.com/lampause/lampause/intercept/netcall"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/process/ptrace"
)

const none = -1

// socketCall is a detached call. It is answered in steps, one after the other, each in any goroutine.
type socketCall struct {
	*intercept.Call
	network   *Network
	sys       *kernel.Sys
	protocol  string // see identify
	family    int
	socket    int          // our duplicate of the first argument, or none
	committed bool         // see commit
	prompt    bool         // no step waits, unless it has a goroutine of its own
	steps     atomic.Int32 // that have not ended
}

// start detaches the call, and begins its first step.
func (c *socketCall) start(first func()) {
	c.prompt = c.prompt && c.PassesFDs && c.Thread.AsInit(c.fetchSocket) == nil
	c.Call = c.Detach()
	c.steps.Add(1)
	c.proceed(first)
}

// proceed begins a step that has been counted.
func (c *socketCall) proceed(step func()) {
	if c.prompt {
		c.run(step)
	} else {
		go c.run(step) // ends when the call is answered or interrupted
	}
}

// spawn begins a step that may wait. The step that calls it must then return.
func (c *socketCall) spawn(step func()) {
	c.steps.Add(1)
	go c.run(step) // as in proceed
}

func (c *socketCall) run(step func()) {
	defer func() {
		if why := recover(); why != nil { // the end of init would end the job
			c.finish(0, unix.EIO)
		}
		if c.steps.Add(-1) == 0 {
			c.closeSocket()
			c.Close()
		}
	}()
	step()
}

// ask is send for a step that may wait.
func (c *socketCall) ask(q netcall.Request) (reply netcall.Reply, fd int, ok bool) {
	answered := make(chan struct{})
	c.send(q, func(r netcall.Reply, got int, open bool) {
		reply, fd, ok = r, got, open
		close(answered)
	})
	<-answered
	return reply, fd, ok
}

// send has the supervisor make a call. The next step gets the reply and the descriptor that comes with it; ok is false if the
// call has ended instead. The step that calls send must then return.
func (c *socketCall) send(q netcall.Request, next func(reply netcall.Reply, fd int, ok bool)) {
	changes := q.Op == netcall.Bind || q.Op == netcall.Listen
	err := c.fetchSocket()
	if errors.Is(err, errors.ErrUnsupported) && (q.Op == netcall.SockName || q.Op == netcall.PeerName) {
		c.Continue() // it has a filter of its own, and so no socket of the job
	} else if err != nil {
		c.finish(0, err)
	}
	if err != nil || changes && !c.commit() {
		next(netcall.Reply{}, none, false)
		return
	}
	q.Sure = c.GetsAnswer()
	c.steps.Add(1)
	c.network.supervisor.Call(q, c.socket, netcall.Caller{
		MustYield: func() bool { return !c.committed && c.MustYield() },
		Commit:    c.commit,
		Done: func(reply netcall.Reply, fd int) {
			c.proceed(func() {
				c.network.notePlain(reply, fd, c.socket)
				if reply.Errno == unix.ECANCELED && c.Uncommit() {
					c.yield(ptrace.Restart)
				}
				next(reply, fd, reply.Errno != unix.ECANCELED)
			})
		},
	})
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

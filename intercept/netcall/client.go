package netcall

import (
	"maps"
	"slices"
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

// Caller is a thread whose call is with the supervisor. Its functions are called one at a time.
type Caller struct {
	// MustYield reports whether a call that takes long has to be cancelled.
	MustYield func() bool
	// Commit makes sure that the thread gets the result, or returns false.
	Commit func() bool
	// Done gets the reply, and owns fd, which may be -1. Other replies wait until it returns.
	Done func(reply Reply, fd int)
}

// Client is pod-init's side. Safe for concurrent use.
type Client struct {
	line      *line
	lookEvery time.Duration

	mu       sync.Mutex // guards below
	last     uint64
	open     map[uint64]*openCall
	watching bool
}

type openCall struct {
	id   uint64
	sent time.Time

	mu sync.Mutex // guards below
	Caller
	decided bool // it has been committed, cancelled or answered
}

// Line is the descriptor at which pod-init has inherited Server.File.
type Line int

// Dial connects to a Server. Callers are asked MustYield every lookEvery.
//
// Expected errors: EMFILE.
func Dial(inherited Line, lookEvery time.Duration) (*Client, error) {
	ends, err := makePair()
	if err != nil {
		return nil, err
	}
	defer closeIfOpen(ends[1])
	c := &Client{lookEvery: lookEvery, open: map[uint64]*openCall{}}
	if c.line, err = openLine(ends[0]); err != nil {
		return nil, err
	}
	go c.receive() // ends with the other end
	return c, sendPacket(int(inherited), []byte{0}, ends[1])
}

// Call sends a request with a copy of socket, unless that is negative. The reply has ENOBUFS if one of the two processes is
// out of descriptors, or the pod ends.
func (c *Client) Call(q Request, socket int, caller Caller) {
	o := &openCall{sent: time.Now(), Caller: caller}
	c.mu.Lock()
	c.last++
	o.id, c.open[c.last] = c.last, o
	if !c.watching {
		c.watching = true
		go c.watch() // ends when calls pause
	}
	c.mu.Unlock()
	if c.line.send(&message{ID: o.id, Request: &q}, socket) != nil {
		c.finish(o, Reply{Errno: unix.ENOBUFS}, -1)
	}
}

func (c *Client) receive() {
	for {
		m, fd, err := c.line.receive()
		if err != nil {
			break
		}
		c.mu.Lock()
		o := c.open[m.ID]
		c.mu.Unlock()
		switch {
		case o == nil:
		case m.Reply != nil:
			c.finish(o, *m.Reply, fd)
		default:
			go c.decide(o, func() (bool, bool) { return true, !o.Commit() }) // ends when the caller is stopped
		}
	}
	c.line.close()
	c.mu.Lock()
	left := slices.Collect(maps.Values(c.open))
	c.mu.Unlock()
	for _, o := range left {
		c.finish(o, Reply{Errno: unix.ENOBUFS}, -1)
	}
}

func (c *Client) finish(o *openCall, reply Reply, fd int) {
	c.mu.Lock()
	_, open := c.open[o.id]
	delete(c.open, o.id)
	c.mu.Unlock()
	o.mu.Lock()
	o.decided = true
	if o.mu.Unlock(); open {
		o.Done(reply, fd)
	}
}

// decide commits or cancels a call that is still undecided, if choose says so.
func (c *Client) decide(o *openCall, choose func() (now, cancel bool)) {
	var now, cancel bool
	if o.mu.Lock(); !o.decided {
		now, cancel = choose()
		o.decided = now
	}
	if o.mu.Unlock(); now {
		_ = c.line.send(&message{ID: o.id, Cancel: cancel}, -1) // else receive ends the call
	}
}

// watch cancels the calls whose threads have to yield.
func (c *Client) watch() {
	for seen, busy := uint64(0), true; busy; {
		time.Sleep(c.lookEvery)
		c.mu.Lock()
		open := slices.Collect(maps.Values(c.open))
		busy = len(open) > 0 || c.last != seen
		seen, c.watching = c.last, busy
		c.mu.Unlock()
		for _, o := range open {
			c.decide(o, func() (bool, bool) { return time.Since(o.sent) > c.lookEvery/2 && o.MustYield(), true })
		}
	}
}

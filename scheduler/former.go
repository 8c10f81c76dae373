package scheduler

import (
	"errors"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/lampause/lampause/internal/base/wait"
)

// contacts remembers when this node last helped to confirm a leader: when a request of the leader arrived, or
// when this node asked others to confirm its own leadership. Leases are granted only after such a
// confirmation, so its age bounds the age of every lease that a former leader granted (Former). Times come
// from Go's clock, which stops while the machine sleeps: an age may then be too small, never too large. Safe
// for concurrent use.
type contacts struct {
	changed wait.Signal // after every contact, and every change of the leader

	mu     sync.Mutex // guards below
	term   uint64     // newest term whose leader was heard
	at     time.Time  // when any leader was heard last
	before time.Time  // ... a leader of an earlier term
	awake  time.Time  // since when this process has run without a stall
}

// newContacts assumes that an earlier run of this node may have answered a leader until just now.
func newContacts() *contacts {
	now := time.Now()
	return &contacts{at: now, before: now}
}

// note records a request from the leader of term, before it is answered. Requests of a former leader count
// too, because raft answers them until the newer term is on its disk.
func (c *contacts) note(term uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	now := time.Now()
	switch {
	case term < c.term:
		c.before = now
	case term > c.term:
		c.term, c.before = term, c.at
	}
	c.at = now
	c.changed.Broadcast()
}

// wake records that this process was stalled until now.
func (c *contacts) wake() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.awake = time.Now()
}

// silence returns the time since any leader was heard, counting only while this process was running.
func (c *contacts) silence() time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	return min(time.Since(c.at), time.Since(c.awake))
}

// since returns how long ago a leader of a term before this one was heard.
func (c *contacts) since(term uint64) time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.term < term {
		return time.Since(c.at)
	}
	return time.Since(c.before)
}

// hear notes requests of leaders.
func (c *contacts) hear(r raft.RPC) {
	if a, ok := r.Command.(*raft.AppendEntriesRequest); ok {
		c.note(a.Term)
	}
}

// ErrEarlier says that this node has not reached the requested term yet.
var ErrEarlier = errors.New("this node is in an earlier term")

// Former returns how long ago this node last confirmed a leader of a term before term. It will not confirm
// such a leader again.
//
// This bounds leases as follows. A leader grants a lease only after most voters have answered a request that
// it sent after the lease was requested (Confirm). Any two majorities share a voter. So if most voters
// (Electors) report when they last heard a leader of a former term, and will not answer one again, the newest
// of these times is later than the request for any lease of a former leader, which is when that lease began.
// Each voter reports an age, by its own clock; the caller subtracts it from the arrival time of the answer,
// by the caller's clock. No clocks are compared, and any delay makes the bound later, never earlier.
//
// Expected errors: ErrEarlier.
func (s *Scheduler) Former(term uint64) (time.Duration, error) {
	if s.raft.CurrentTerm() < term { // checked first, so that no contact with a former leader can follow the read
		return 0, ErrEarlier
	}
	return s.contacts.since(term), nil
}

// Electors returns the voters as they were at the beginning of the term that this node leads, before it
// changed them. Their majorities therefore share a voter with the majorities of former leaders.
func (s *Scheduler) Electors() []Peer {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.electors
}

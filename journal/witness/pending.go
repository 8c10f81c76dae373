package witness

import (
	"sync"

	"github.com/lampause/lampause/intercept"
	"github.com/lampause/lampause/journal/internal/call"
)

// pendingCalls are the recorded calls that threads are making. The kernel does not report their end. Most often the
// thread's next call shows it; else /proc does. Safe for concurrent use.
type pendingCalls struct {
	mu       sync.Mutex
	byThread map[uint32]*pendingCall
}

type pendingCall struct {
	intercept.Running
	all *pendingCalls
	res call.Result
}

func (all *pendingCalls) add(c *intercept.Call, res call.Result) *pendingCall {
	p := &pendingCall{all: all, res: res}
	p.Follow(c)
	all.mu.Lock()
	defer all.mu.Unlock()
	if all.byThread == nil {
		all.byThread = map[uint32]*pendingCall{}
	}
	all.byThread[c.TID] = p
	return p
}

// finish ends the call of a thread that makes another one.
func (all *pendingCalls) finish(tid uint32) {
	all.mu.Lock()
	p := all.byThread[tid]
	delete(all.byThread, tid)
	all.mu.Unlock()
	if p != nil {
		p.res.Finish()
	}
}

// forget follows a time at which the journal has finished all calls.
func (all *pendingCalls) forget() {
	all.mu.Lock()
	defer all.mu.Unlock()
	clear(all.byThread)
}

// Continued implements intercept.Follower.
func (p *pendingCall) Continued() {
	for _, c := range p.res.Pending {
		c.Continue(p.returned)
	}
}

func (p *pendingCall) returned() bool {
	if !p.HasLeft(p.res.Sleeps) {
		return false
	}
	p.all.mu.Lock()
	defer p.all.mu.Unlock()
	if p.all.byThread[p.TID] == p {
		delete(p.all.byThread, p.TID)
	}
	return true
}

package lead

import (
	"context"
	"sync"
	"time"

	"github.com/lampause/lampause/internal/base/wait"
	"github.com/lampause/lampause/lamd/peer/nodeapi"
	"github.com/lampause/lampause/scheduler"
)

// silenceMax is how long a node with pods may go without asking for a lease before the
// leader has it examined: three renewals in a row did not come.
const silenceMax = 4 * nodeapi.LeaseRenew

// A node is probed when one renewal is late. When more than lateMost are, the leader itself was
// slow, and probes would make that worse.
const (
	lateAfter = nodeapi.LeaseRenew * 5 / 4
	lateMost  = 2
	rollLook  = nodeapi.LeaseRenew / 2 // between reports of the same node
)

// roll remembers when each life of a node last asked for its leases, on behalf
// of a leader. It is safe for concurrent use.
type roll struct {
	changed wait.Signal // of heard

	mu    sync.Mutex // guards below
	heard map[scheduler.NodeRef]time.Time
}

// hear notes a request for leases. After a request without pods the next one is not due
// soon, even if the log has a pod for the node by then.
func (r *roll) hear(ref scheduler.NodeRef, pods bool, now time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()
	defer r.changed.Broadcast()
	if !pods {
		delete(r.heard, ref)
		return
	}
	if r.heard == nil {
		r.heard = map[scheduler.NodeRef]time.Time{}
	}
	r.heard[ref] = now
}

// silent returns the nodes with pods that are late, and those that have been silent for too long.
// Nodes that never asked this leader are left out, as they may not know it yet. Boots that are
// over are forgotten.
func (r *roll) silent(st *scheduler.State, now time.Time) (late, gone []scheduler.NodeRef) {
	r.mu.Lock()
	defer r.mu.Unlock()
	var busy map[scheduler.NodeRef]bool // mostly nobody is late
	for ref, at := range r.heard {
		since := now.Sub(at)
		if since <= lateAfter {
			continue
		}
		if busy == nil {
			busy = withPods(st)
		}
		switch {
		case !st.IsAlive(ref):
			delete(r.heard, ref)
		case busy[ref] && since > silenceMax:
			gone = append(gone, ref)
		case busy[ref]:
			late = append(late, ref)
		}
	}
	if len(late) > lateMost {
		late = nil
	}
	return late, gone
}

func withPods(st *scheduler.State) map[scheduler.NodeRef]bool {
	busy := map[scheduler.NodeRef]bool{}
	for _, j := range st.Jobs {
		if j.State.Final() {
			continue
		}
		for _, p := range j.Pods {
			busy[scheduler.NodeRef{Node: p.Node, Boot: p.Boot}] = true
		}
	}
	return busy
}

// due returns when to look for late nodes, if any has pods. It allows half a look for jitter.
func (r *roll) due() (at time.Time, ok bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, heard := range r.heard {
		if !ok || heard.Before(at) {
			at, ok = heard, true
		}
	}
	return at.Add(lateAfter + rollLook/2), ok
}

// watch reports nodes with pods whose request for leases is late or has stopped coming,
// until ctx ends. This detects a death sooner than gossip does; the lease alone decides
// what the ranks may do. While all requests come in time, its timer never fires.
func (r *roll) watch(ctx context.Context, state func() *scheduler.State, late, silent func(scheduler.NodeRef)) {
	for looked := (time.Time{}); ; {
		changed := r.changed.Next()
		var look <-chan time.Time
		if at, ok := r.due(); ok {
			look = time.After(max(time.Until(at), time.Until(looked.Add(rollLook))))
		}
		select {
		case <-ctx.Done():
			return
		case <-changed:
			continue
		case <-look:
		}
		looked = time.Now()
		overdue, gone := r.silent(state(), looked)
		for _, ref := range overdue {
			late(ref)
		}
		for _, ref := range gone {
			silent(ref)
		}
	}
}

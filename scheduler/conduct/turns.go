package conduct

import (
	"slices"
	"time"

	"github.com/lampause/lampause/internal/api/podapi"
	"github.com/lampause/lampause/scheduler"
)

// The nodes of a local cluster share the cores of one machine. If very many of them worked at once, they would
// finish no sooner, and the leader would get too little processor time to renew leases or keep its leadership.
// So on a crowded machine the requests of a scope take turns, as many at a time as there are cores.

// turnMax is how long a request keeps others waiting. One that takes longer probably waits itself.
const turnMax = time.Second

// turns are the requests of a scope that are paced.
type turns struct {
	taken   []slot
	waiting []*call // not sent yet, the oldest first
}

// slot is a turn that the first try of a request has.
type slot struct {
	ref   Ref
	until time.Duration
}

// turnsAtOnce returns how many requests of a scope may be under way, 0 for any number.
func turnsAtOnce(st *scheduler.State) (n int) {
	sharing := map[string]int{}
	for _, node := range st.Nodes {
		if m := node.Machine; node.State == scheduler.Alive && m != nil && m.Kernel != "" {
			if sharing[m.Kernel]++; m.Crowded(sharing[m.Kernel]) {
				n = max(n, m.Cores, 2)
			}
		}
	}
	return n
}

// takesTurns reports whether an action is work for a node that the node can do without the others.
func takesTurns(a Action) bool {
	switch a := a.(type) {
	case Call:
		return a.Request.Op != podapi.OpPrepare && (a.Request.Op != podapi.OpResume || !a.Request.Live)
	case StartPod, KillPod, Copy, Seal:
		return true
	}
	return false
}

// enqueue has c wait for its turn.
func (l *Leader) enqueue(c *call) {
	if len(c.scope.waiting) == 0 && !slices.Contains(l.paced, c.scope) {
		l.paced = append(l.paced, c.scope)
	}
	c.scope.waiting = append(c.scope.waiting, c)
}

// tickTurns sends the requests whose turn has come.
func (l *Leader) tickTurns() {
	l.paced = slices.DeleteFunc(l.paced, func(s *scope) bool {
		s.taken = slices.DeleteFunc(s.taken, func(t slot) bool {
			c := l.calls[t.ref]
			return c == nil || c.retryAt != 0 || t.until <= l.now
		})
		for !s.over && len(s.waiting) > 0 && (l.atOnce == 0 || len(s.taken) < l.atOnce) {
			c := s.waiting[0]
			s.waiting = s.waiting[1:]
			l.begin(c)
			s.taken = append(s.taken, slot{c.ref, l.now + turnMax})
		}
		return s.over || len(s.waiting) == 0
	})
}

func (l *Leader) nextTurn(d *deadline) {
	for _, s := range l.paced {
		d.by(s.taken[0].until) // requests wait only while all turns are taken
	}
}

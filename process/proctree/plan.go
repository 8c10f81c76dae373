package proctree

import (
	"cmp"
	"fmt"
	"slices"
)

// A process cannot join a session: it inherits one at the fork, or starts its own. So it gets its session from
//   - its parent, before or after that starts a session of its own; or from
//   - the session's leader, if that is below its parent: the leader forks it through a process that exits at once,
//     and the parent adopts the orphan as init or as a subreaper.
//
// A leader that no longer exists is replaced by a placeholder with its pid, until the others are created.

// Step creates a process, or has one start its session.
type Step struct {
	PID    int
	Setsid bool
	// Parent and From are pids, or 0 for init. From forks the process. If it is not the parent, that adopts it.
	Parent, From int
}

// SessionError names a process whose session no order of forks can give it.
type SessionError struct{ PID, Session int }

// Error names both by their ids in the pid namespace.
func (e *SessionError) Error() string {
	return fmt.Sprintf("process %d can neither inherit session %d nor be adopted from it", e.PID, e.Session)
}

// anySession is the session to inherit for a leader that has no use for one.
const anySession = -1

type node struct {
	pid, session int
	parent       *node // nil for init
	children     []*node
	inherit      int // the session that it must be forked in
	visited      bool
	created      bool
}

// below reports whether n, which may be nil, is a descendant of other.
func (n *node) below(other *node) bool {
	for ; n != nil; n = n.parent {
		if n.parent == other {
			return true
		}
	}
	return false
}

type planner struct {
	init  *node // stands for the seed, too: it is in the outer session
	nodes map[int]*node
	steps []Step
}

// Plan returns the steps that create the processes of list, which has parents first, with their parents and
// sessions. A step with a pid that is not in the list is for a placeholder. Plan is pure.
//
// Expected errors: *SessionError.
func Plan(list []Process, outer int) ([]Step, error) {
	p := &planner{init: &node{session: outer, created: true}, nodes: map[int]*node{}}
	for _, q := range list {
		p.add(q.PID, q.Session, cmp.Or(p.nodes[q.Parent], p.init))
	}
	for _, q := range slices.Backward(list) {
		if err := p.provide(p.nodes[q.PID]); err != nil {
			return nil, err
		}
	}
	if err := p.provide(p.init); err != nil {
		return nil, err
	}
	for _, q := range list {
		if err := p.create(p.nodes[q.PID]); err != nil {
			return nil, err
		}
	}
	return p.steps, nil
}

func (p *planner) add(pid, session int, parent *node) {
	n := &node{pid: pid, session: session, parent: parent, inherit: session}
	if session == pid {
		n.inherit = anySession
	}
	p.nodes[pid], parent.children = n, append(parent.children, n)
}

// provide decides where the sessions come from that the children of n inherit. If n is a leader, it can inherit
// one of them itself. The others need their leader below n.
func (p *planner) provide(n *node) error {
	lacking := slices.DeleteFunc(slices.Clone(n.children), func(c *node) bool {
		return c.inherit == anySession || c.inherit == n.session || p.nodes[c.inherit].below(n)
	})
	if len(lacking) > 0 && n.inherit == anySession {
		n.inherit = slices.MinFunc(lacking, func(a, b *node) int {
			return cmp.Or(p.reach(b.inherit, n)-p.reach(a.inherit, n), a.inherit-b.inherit)
		}).inherit
	}
	for _, c := range lacking {
		switch leader := p.nodes[c.inherit]; {
		case c.inherit == n.inherit || leader.below(n):
		case leader != nil || c.inherit == p.init.session || c.inherit == 0:
			return &SessionError{c.pid, c.inherit}
		default:
			p.add(c.inherit, c.inherit, n)
		}
	}
	return nil
}

// reach ranks the evidence that a session began above n: 2 if it certainly did, 1 if it has members elsewhere.
func (p *planner) reach(session int, n *node) int {
	if session == p.init.session || p.nodes[session] != nil {
		return 2
	}
	for _, other := range p.nodes {
		if other.session == session && !other.below(n) {
			return 1
		}
	}
	return 0
}

// create adds the steps for n, after those of its parent and of the leader that forks it.
func (p *planner) create(n *node) error {
	if n.created {
		return nil
	}
	if n.visited { // the leader cannot exist before n does
		return &SessionError{n.pid, n.inherit}
	}
	n.visited = true
	if err := p.create(n.parent); err != nil || n.created {
		return err
	}
	from := n.parent
	if n.inherit != anySession && n.inherit != from.session {
		from = p.nodes[n.inherit]
	}
	if err := p.create(from); err != nil {
		return err
	}
	p.fork(n, from)
	return nil
}

// fork adds the steps for n, and for the children that it must have before it starts a session.
func (p *planner) fork(n, from *node) {
	n.created = true
	p.steps = append(p.steps, Step{PID: n.pid, Parent: n.parent.pid, From: from.pid})
	if n.session != n.pid {
		return
	}
	for _, c := range n.children {
		if c.inherit == n.inherit && c.inherit != anySession {
			p.fork(c, n)
		}
	}
	p.steps = append(p.steps, Step{PID: n.pid, Setsid: true})
}

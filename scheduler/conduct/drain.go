package conduct

import (
	"fmt"
	"slices"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/scheduler"
)

// mayLeave reports whether a VerbDrain has something to wait for. If not, it answers the verb: there is
// nothing to move, or nowhere to go.
func (c *conductor) mayLeave(v Verb) bool {
	switch c.mode {
	case waiting:
		c.answer(v, Answer{Failure: &apierror.Error{Code: apierror.Refused, Text: "the job waits for a spare"}})
		return false
	case running:
		pods, stay := c.l.st.Leaving(c.j)
		if len(pods) == 0 {
			c.answer(v, Answer{Failure: stay})
			return false
		}
	}
	return true
}

// spreadMax is how many times in a row the same pods are moved from nodes that they share.
const spreadMax = 3

// spread moves pods that share a node with other pods of the job to nodes of their own, as soon as nodes are
// free. They restart from the checkpoint that was just committed.
func (c *conductor) spread() {
	pods := c.l.st.Spread(c.j)
	if !slices.Equal(pods, c.parted) {
		c.parted, c.spreads = pods, 0
	}
	if c.spreads++; len(pods) > 0 && c.spreads <= spreadMax { // beyond that, the free nodes are evidently unusable
		r := scheduler.Recover{Job: c.id, Incarnation: c.inc, Why: scheduler.WhySpread, Cause: "there are free nodes for ranks that share one"}
		c.l.propose(c.scope, scheduler.Command{Recover: &r}, func(Done) {})
	}
}

// departMax is how many times in a row the conductor tries on its own to rebuild the same pods elsewhere,
// when they keep ending up on drained nodes.
const departMax = 3

// departing records a conductor's attempts to move pods off drained nodes.
type departing struct {
	pods  []job.PodIndex
	now   bool // the move is mandatory, not optional
	tries int
	moves int  // moves that were begun
	due   bool // a checkpoint for them was just committed, or could not be stored: the move comes next

	bytes int64 // the memory of the largest pod at a checkpoint that could not be stored
}

// departs returns whether pods leave drained nodes after the next checkpoint, and whether that checkpoint
// must be taken now.
func (c *conductor) departs() (after, now bool) {
	pods, now := c.l.st.Departing(c.j)
	if d := &c.leaving; !slices.Equal(pods, d.pods) || now != d.now {
		*d = departing{pods: pods, now: now}
	}
	after = len(pods) > 0 && c.leaving.tries < departMax
	return after, after && now
}

// hurry takes a checkpoint now if pods have to leave drained nodes.
func (c *conductor) hurry() {
	if c.ckpt == nil && !c.j.Suspended && c.mustLeave() {
		c.schedule.at = c.l.now
	}
}

// mustLeave reports whether the checkpoint with which pods leave drained nodes is under way or due, and not
// postponed after a failure.
func (c *conductor) mustLeave() bool {
	if c.mode != running || c.ckpt == nil && c.schedule.delay > 0 && c.schedule.at > c.l.now {
		return false
	}
	_, now := c.departs()
	return now
}

// depart moves pods off drained nodes, from the checkpoint that was just committed. It returns false when no
// pod can leave.
func (c *conductor) depart() bool {
	after, _ := c.departs()
	if after {
		if c.leave(nil); !c.leaving.due { // moves have a count of their own
			c.leaving.tries++
		}
	}
	return after
}

// departed records in the log that pods are back on drained nodes and have stopped trying to leave.
func (c *conductor) departed() {
	if after, _ := c.departs(); !after && len(c.leaving.pods) > 0 {
		c.stays(fmt.Sprintf("its ranks could not be rebuilt elsewhere (`lam job %v` says why)", c.id))
	}
}

// stays records in the log why pods are still on nodes that they have to leave.
func (c *conductor) stays(why string) {
	if c.j.Stays != why {
		c.l.propose(c.scope, scheduler.Command{Stay: &scheduler.Stay{Job: c.id, Reason: why}}, func(Done) {})
	}
}

// leave has the pods on drained nodes move, or else rebuilt elsewhere from the checkpoint that was just
// committed. The verbs are answered when the log has decided so.
func (c *conductor) leave(verbs []Verb) {
	c.departs()
	if c.leaving.due = true; c.mayMove() { // the verbs are answered when the pods have moved
		c.wanted, c.schedule.at = append(verbs, c.wanted...), c.l.now
		return
	}
	c.leaving.due = false
	r := scheduler.Recover{Job: c.id, Incarnation: c.inc, Why: scheduler.WhyDrained, Cause: "drained " + job.NodeList(c.l.st.DrainedNodes(c.j))}
	c.l.propose(&scope{}, scheduler.Command{Recover: &r}, func(d Done) {
		for _, v := range verbs {
			c.answer(v, Answer{Failure: d.Failure})
		}
	})
}

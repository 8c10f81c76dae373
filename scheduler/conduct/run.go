package conduct

import (
	"fmt"
	"slices"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/api/podapi"
	"github.com/lampause/lampause/scheduler"
)

// suspension is the actual state of the pods. It follows stands, which gives only the desired state.
type suspension struct {
	known   bool // the field now matches the pods; a new leader must send them an op first
	now     bool
	ever    bool // some pod may have been suspended, which a rollback does not undo
	sending bool
	waiting []Verb
	exposed bool // the job yields without a checkpoint, as it could not have one

	// The ranks do not run on after the checkpoint of a VerbSave or VerbVacate: a restart would have to undo that work.
	lastWanted, afterLast bool
}

// stands returns why the ranks should be suspended, "" when they should run. A job that yields for long
// without a checkpoint would be lost with any of its nodes, so it takes a checkpoint first. A checkpoint that
// it needs to vacate nodes that are wanted also comes first.
func (c *conductor) stands() string {
	switch {
	case c.j.Suspended:
		return "the job is suspended: resume it first"
	case c.suspend.afterLast:
		return "the job is being stored, and then ends"
	case c.j.YieldsTo != 0 && !c.unsaved() && !c.asked(VerbVacate, VerbDrain, VerbSave) && !c.mustLeave():
		return fmt.Sprintf("the job stands still until urgent job %v has ended", c.j.YieldsTo)
	}
	return ""
}

func (c *conductor) unsaved() bool {
	return c.j.Newest() == nil && c.j.Spec.CkptInterval > 0 && !c.suspend.exposed
}

// asked reports whether a verb of one of these kinds waits for a checkpoint.
func (c *conductor) asked(kinds ...VerbKind) bool {
	why := func(v Verb) bool { return slices.Contains(kinds, v.Kind) }
	return slices.ContainsFunc(c.wanted, why) || c.ckpt != nil && slices.ContainsFunc(c.ckpt.verbs, why)
}

// saveFirst asks for the checkpoint that a job needs before it yields.
func (c *conductor) saveFirst() {
	if c.j.YieldsTo == 0 {
		c.suspend.exposed = false
	}
	if c.j.YieldsTo == 0 || c.j.Suspended || !c.unsaved() || c.asked(verbYield) {
		return
	}
	c.verb(Verb{Job: c.id, Kind: verbYield})
}

// run begins to lead a job whose ranks compute. adopted says that an earlier
// leader led it before: its tentative epoch is abandoned, and its newest commit
// is published again, also to the spares.
func (c *conductor) run(adopted bool, was mode) {
	c.suspend.known, c.suspend.sending = !adopted && !(was == recovering && c.suspend.ever), false
	if was == recovering || was == launching {
		c.suspend.now = false
	}
	c.schedule, c.suspend.afterLast = schedule{}, false
	c.planCheckpoint(c.l.now)
	if o := c.j.Tentative; o != nil && adopted {
		c.abandon(o.Attempt, scheduler.Abandon{Epoch: o.Epoch, Reason: "the leader was lost", Passing: true})
	}
	if adopted || was == recovering {
		c.publish(c.j.Newest(), adopted)
	}
	if adopted {
		c.warm(c.j.Newest())
	}
	c.moreCheckpoints()
	if was == recovering {
		c.departed()
	}
	c.followRunning()
}

// followRunning does what the record calls for while the ranks compute.
func (c *conductor) followRunning() {
	if c.mode != running {
		return
	}
	c.pace.followStore()
	c.heal()
	c.moveOn()
	c.saveFirst()
	c.followSuspend()
	c.hurry()
}

// followSuspend suspends or continues the pods as the record says, except between the beginning of a
// checkpoint and the end of its stall, when callbacks must be able to run. No checkpoint begins while the op
// is in flight: its attempt would be newer, and pods would refuse a repetition of the op.
func (c *conductor) followSuspend() {
	s := &c.suspend
	if s.sending || c.ckpt != nil && (c.ckpt.frozen || c.ckpt.epoch == 0 || c.ckpt.phase == podapi.OpPrepare) {
		return
	}
	want, op := c.stands() != "", podapi.OpContinue
	if s.known && s.now == want {
		for _, v := range s.waiting {
			c.answer(v, Answer{})
		}
		s.waiting = nil
		return
	}
	if want {
		op = podapi.OpSuspend
	}
	s.sending, s.ever = true, s.ever || want
	c.l.attempt++
	ph := phase{op: op, scope: c.scope, attempt: c.l.attempt, limit: c.l.cfg.SealMax, again: true, forever: true}
	left := len(c.pods())
	end := func(f *apierror.Error) {
		if f != nil {
			for _, v := range s.waiting {
				c.answer(v, Answer{Failure: f})
			}
			s.waiting = nil
		}
		if left--; left > 0 {
			return
		}
		s.sending, s.known, s.now = false, true, want
		c.followSuspend()
	}
	for _, p := range c.pods() {
		c.call(ph, p, func(d Done) { end(d.Failure) })
	}
}

// verb takes a user's request.
func (l *Leader) verb(v Verb) {
	c := l.jobs[v.Job]
	if c == nil || c.j.State.Final() {
		l.emit(Answer{Ticket: v.Ticket, Failure: &apierror.Error{Code: apierror.Refused, Text: "job " + v.Job.String() + " is not running"}})
		return
	}
	c.verb(v)
}

func (c *conductor) answer(v Verb, a Answer) {
	if v.Kind == verbYield {
		c.suspend.exposed = a.Failure != nil && !c.j.Suspended
		c.followRunning()
		return
	}
	a.Ticket = v.Ticket
	c.l.emit(a)
}

func (c *conductor) verb(v Verb) {
	switch v.Kind {
	case VerbSave, VerbResume:
		c.suspend.lastWanted, c.suspend.afterLast = v.Kind == VerbSave, false
	case VerbVacate:
		c.suspend.lastWanted = true
	}
	switch v.Kind {
	case VerbCheckpoint, VerbVacate, VerbDrain, VerbSave, verbYield:
		if why := c.stands(); why != "" && (c.j.Suspended || v.Kind == VerbCheckpoint) {
			c.answer(v, Answer{Failure: &apierror.Error{Code: apierror.Refused, Text: why}})
			return
		}
		if v.Kind == VerbDrain && !c.mayLeave(v) {
			return
		}
		v.since = c.l.now
		c.wanted = append(c.wanted, v)
		if c.mode == running && c.ckpt == nil {
			c.schedule.at = c.l.now
		}
		c.followRunning() // the job may be suspended
	case VerbSuspend, VerbResume:
		cmd := scheduler.Suspend{Job: c.id, On: v.Kind == VerbSuspend}
		c.l.propose(&scope{}, scheduler.Command{Suspend: &cmd}, func(d Done) {
			if d.Failure != nil || c.mode == ending {
				c.answer(v, Answer{Failure: orEnded(d.Failure)})
				return
			}
			c.suspend.waiting = append(c.suspend.waiting, v)
			c.followRunning()
		})
	case VerbKill:
		end := scheduler.End{Job: c.id, Code: v.Code, Reason: v.Reason, Own: true}
		c.l.propose(&scope{}, scheduler.Command{End: &end}, func(d Done) { c.answer(v, Answer{Failure: d.Failure}) })
	default:
		c.answer(v, Answer{Failure: &apierror.Error{Code: apierror.Refused, Text: "unknown request " + string(v.Kind)}})
	}
}

func orEnded(f *apierror.Error) *apierror.Error {
	if f == nil {
		f = &apierror.Error{Code: apierror.Refused, Text: "the job has ended"}
	}
	return f
}

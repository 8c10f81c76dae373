package conduct

import (
	"maps"
	"slices"
	"time"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/scheduler"
)

// warmMin is the size of an image from which its spare keeps the memory ready. A smaller one is read in about
// the time that a recovery takes anyway.
const warmMin = 64 << 20

// warm has the intended spares bring their standbys to a committed epoch; one that is there already reads nothing.
// A spare on cores that ranks use stays cold unless the job asks for it: the ranks would pay for every epoch that it reads.
// A failure only makes a recovery slower.
func (c *conductor) warm(e *scheduler.Epoch) {
	if !c.l.cfg.Standby || e == nil || c.j.Spec.OnFailure == job.OnFailureAbort || c.j.Spec.WarmSpare == job.WarmSpareNever {
		return
	}
	busy := coresOf(c.l.st, slices.Collect(maps.Values(c.l.st.Jobs))...)
	for _, im := range e.Images {
		spare := c.j.Pods[im.Pod].Intended
		if im.Bytes < warmMin || !slices.Contains(im.Holders, spare) || c.j.Spec.WarmSpare != job.WarmSpareAlways && busy.sharedBy(spare) {
			continue
		}
		c.warming++
		release := c.pace.meter.holdFor(spare)
		to := scheduler.NodeRef{Node: spare, Boot: c.l.st.Nodes[spare].Boot}
		limit := c.l.cfg.RestoreMax + job.ReadingMax(im.Bytes)
		c.standby(c.scope, to, limit, Standby{Pod: im.Pod, Epoch: e.Epoch, Digest: im.Written.Digest}, func(Done) {
			c.warming--
			release()
			c.moveOn()
		})
	}
}

// standbyTries is how long a request to a standby is repeated if it cannot be delivered.
const standbyTries = 3 * time.Second

// standby completes and sends a request to the standby of a pod, which is for the next incarnation.
func (c *conductor) standby(s *scope, to scheduler.NodeRef, limit time.Duration, a Standby, done func(Done)) *call {
	a.Job, a.Node, a.Spec = c.id, to.Node, c.podSpec(a.Pod, true)
	a.Spec.Incarnation++
	a.Spec.Node, a.Spec.Boot, a.Spec.Placement.Node, a.Spec.Standby = to.Node, to.Boot, to.Node, true
	cl := c.l.request(s, limit, limit, func(ref Ref, timeout time.Duration) Action {
		a.Ref, a.Timeout = ref, timeout
		return a
	}, done)
	if a.From != "" { // a spare that reads an image reports nothing
		cl.work = c.headway.ofStep(diskWork{a.Pod, a.From}, limit)
	}
	cl.tries, cl.gone = c.l.now+standbyTries, func() bool { return !c.l.st.IsAlive(to) }
	return cl
}

package conduct

import (
	"slices"

	"github.com/lampause/lampause/internal/api/podapi"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/scheduler"
)

// prepare runs the callbacks of programs that take part in their checkpoints. All pods with such programs are
// ready before any pod is frozen, so that no rank is stalled by another rank's callback. With a fabric that is
// every pod, whether or not its report has reached this leader.
func (c *conductor) prepare(r *checkpoint) {
	pods := slices.DeleteFunc(c.pods(), func(p job.PodIndex) bool { return !c.asks[p] && c.j.Spec.Fabric == "" })
	if len(pods) == 0 {
		c.freeze(r)
		return
	}
	c.stepOf(r, pods, phase{op: podapi.OpPrepare, limit: c.l.cfg.PrepareMax}, nil, func() { c.freeze(r) })
}

// hearProgram handles a pod's report about such programs.
func (c *conductor) hearProgram(p job.PodIndex, ev podapi.Event) {
	switch r := c.ckpt; {
	case ev.Kind == "takes-part":
		c.asks[p] = true
	case ev.Kind == "objects":
		c.l.propose(c.scope, scheduler.Command{Object: &scheduler.Object{Job: c.id, Reason: ev.Text}}, func(Done) {})
	case r != nil && r.phase == podapi.OpPrepare:
		c.l.propose(r.scope, scheduler.Command{Late: &scheduler.Late{Job: c.id, Epoch: r.epoch, Reason: ev.Text}}, func(Done) {})
	}
}

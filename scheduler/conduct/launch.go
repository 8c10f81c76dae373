package conduct

import (
	"fmt"
	"time"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/scheduler"
)

// launch starts all pods of a new job. A new leader repeats this; a pod that already exists answers at once.
func (c *conductor) launch() {
	c.l.attempt++
	c.attempt = c.l.attempt
	pods := c.pods()
	left := len(pods)
	for _, p := range pods {
		c.startPod(p, false, c.l.cfg.StartMax, func(d Done) {
			if d.Failure != nil {
				c.launchFailed(p, d.Failure)
				return
			}
			if left--; left == 0 {
				c.l.propose(c.scope, scheduler.Command{Started: &scheduler.Started{Job: c.id, Incarnation: c.inc}}, func(Done) {})
			}
		})
	}
}

func (c *conductor) startPod(p job.PodIndex, restore bool, limit time.Duration, done func(Done)) {
	at := c.where(p)
	spec := c.podSpec(p, restore)
	c.l.follow(c.scope, c.headway.ofStep(diskWork{p, at.Node}, limit), func(ref Ref, timeout time.Duration) Action {
		return StartPod{Ref: ref, Job: c.id, Pod: p, Node: at.Node, Spec: spec, Timeout: timeout}
	}, func(d Done) {
		if d.Failure == nil {
			c.l.guard.started(at)
		}
		done(d)
	})
}

func (c *conductor) launchFailed(p job.PodIndex, f *apierror.Error) {
	e := scheduler.End{Code: f.Exit, Reason: fmt.Sprintf("%s could not be started: %s", c.podText(p), f.Text)}
	switch {
	case e.Code != 0:
		e.Reason, e.Own = f.Text, true // the program's fault, the same everywhere
	case f.Code == apierror.Unavailable:
		e.Code = job.ExitNoNodes
	default:
		e.Code = job.ExitInternal
	}
	if f.Code == apierror.Unavailable || f.Code == apierror.Stale { // no answer, or the pod has come and gone
		c.launchLost([]job.PodIndex{p}, e)
		return
	}
	c.finish(e)
}

// launchLost starts a job again that has lost pods in its launch, or else ends it.
func (c *conductor) launchLost(pods []job.PodIndex, e scheduler.End) {
	if !c.j.StartsAgain() {
		c.finish(e)
		return
	}
	c.redo(scheduler.Recover{Pods: pods, Why: scheduler.WhyRedo, Cause: e.Reason})
}

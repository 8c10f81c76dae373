package conduct

import (
	"slices"
	"time"

	"github.com/lampause/lampause/internal/api/podapi"
	"github.com/lampause/lampause/scheduler"
)

// promotion is the leader's state for moving a job's connections to the hosts' own network. Pods do this
// among themselves, when the resume of a checkpoint permits it. A pod that fails half-way is torn, and counts
// as lost.
type promotion struct {
	due       bool          // there may be connections that no checkpoint has seen: the next one comes early
	notBefore time.Duration // but not before this time
	connected bool          // a pod has reported connections of MPI processes
	ends      int           // promoted ends of connections after the last checkpoint
	futile    int           // checkpoints in a row that have not raised that number
	torn      bool          // a pod has reported that it is torn
	tears     int           // recoveries caused by torn pods alone
}

// maxTears is how often promotion may cost a job a recovery under one leader.
const maxTears = 2

// earlyShare is the inverse of the share of its time that a job may spend on checkpoints for new connections.
const earlyShare = 50

// promotes reports whether the job's connections are to be promoted. They are not in a job
// that a torn pod would end for good.
func (c *conductor) promotes() bool {
	return c.j.Spec.Promote && c.j.Spec.OutlivesLoss() && len(c.j.Pods) > 1 && c.promotion.tears < maxTears
}

// mayPromote reports whether promotion may happen now: a failure needs an epoch to roll back to.
func (c *conductor) mayPromote() bool { return c.promotes() && c.j.Newest() != nil }

// promoteSoon brings the next checkpoint forward, so that ranks that start to run do not wait whole intervals
// for the faster network. A job that promotes only MPI's connections first has to have some.
func (c *conductor) promoteSoon() {
	p := &c.promotion
	p.due, p.notBefore = c.promotes() && c.j.Interval() > 0 && (p.connected || !c.j.Spec.PromoteMPIOnly), 0
	p.ends, p.futile = 0, 0
}

// promotionAt is the time of the early checkpoint.
func (c *conductor) promotionAt() time.Duration {
	return max(c.l.now+c.l.cfg.CkptRetry, c.promotion.notBefore)
}

// mpiConnected handles the report that MPI processes have new connections.
func (c *conductor) mpiConnected() {
	p := &c.promotion
	p.connected = true
	if p.due = c.promotes() && c.j.Interval() > 0; p.due && c.schedule.at > 0 && c.schedule.delay == 0 {
		c.schedule.at = min(c.schedule.at, c.promotionAt())
	}
}

// futileMost bounds the doublings of the wait for an early checkpoint.
const futileMost = 12

// promotionPermitted notes a checkpoint that could promote all connections that there are. Pods also report
// connections that cannot be promoted, such as those to servers, so the wait doubles while nothing is gained.
func (c *conductor) promotionPermitted(r *checkpoint) {
	p := &c.promotion
	if p.futile = min(p.futile+1, futileMost); r.promoted > p.ends {
		p.futile = 0
	}
	p.due, p.ends = false, r.promoted
	p.notBefore = c.l.now + earlyShare*(c.l.now-r.begun+c.writing)<<max(0, p.futile-1)
}

// afterSuspending calls then once the pods of an ended job have stopped their ranks, if it can be restarted and
// has promoted connections. Ranks that saw these break would print errors that are no output of the job.
func (c *conductor) afterSuspending(rec *recovery, pods []scheduler.OldPod, then func()) {
	pods = slices.DeleteFunc(slices.Clone(pods), func(o scheduler.OldPod) bool { return o.Place != c.where(o.Pod) })
	left := len(pods)
	if !c.j.Spec.HasHostConnections() || !c.j.KeepImages || rec != nil || left < 2 {
		then()
		return
	}
	ph := phase{op: podapi.OpSuspend, scope: c.scope, attempt: c.l.attempt, limit: c.l.cfg.FreezeMax, again: true} // a commit may be under way
	for _, o := range pods {
		c.call(ph, o.Pod, func(Done) { // one that fails is killed all the same
			if left--; left == 0 {
				then()
			}
		})
	}
}

// tornPod handles the report that the ranks of a pod cannot continue. The cause is usually the death of
// another node, whose recovery comes first and rolls them back in place.
func (c *conductor) tornPod(ev PodReport) {
	c.promotion.torn = true
	c.podGone(PodGone{Job: c.id, Pod: ev.Pod, Node: ev.Node, Text: ev.Event.Text}, true)
}

// countTear counts a loss caused by a torn pod, and returns the text for the user.
func (c *conductor) countTear() string {
	if !c.promotion.torn {
		return ""
	}
	c.promotion.torn = false
	if c.promotion.tears++; c.promotion.tears < maxTears {
		return ""
	}
	return "; connections are not promoted any more"
}

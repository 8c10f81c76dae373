package conduct

import "github.com/lampause/lampause/job"

// promotion is the leader's state for moving a job's connections to the hosts' own network. Pods do this
// among themselves, when the resume of a checkpoint permits it. A pod that fails half-way is torn, and counts
// as lost.
type promotion struct {
	due   bool // no checkpoint has permitted it since the ranks began to run: the next one comes early
	torn  bool // a pod has reported that it is torn
	tears int  // recoveries caused by torn pods alone
}

// maxTears is how often promotion may cost a job a recovery under one leader.
const maxTears = 2

// promotes reports whether the job's connections are to be promoted. They are not in a job without recovery,
// which a torn pod would end.
func (c *conductor) promotes() bool {
	return c.j.Spec.Promote && c.j.Spec.OnFailure != job.OnFailureAbort && len(c.j.Pods) > 1 && c.promotion.tears < maxTears
}

// mayPromote reports whether promotion may happen now: a failure needs an epoch to roll back to.
func (c *conductor) mayPromote() bool { return c.promotes() && c.j.Newest() != nil }

// promoteSoon brings the next checkpoint forward, so that ranks that start to run do not wait whole intervals
// for the faster network.
func (c *conductor) promoteSoon() { c.promotion.due = c.promotes() && c.j.Interval() > 0 }

// tornPod handles the report that the ranks of a pod cannot continue. The cause is usually the death of
// another node, whose recovery comes first and rolls them back in place.
func (c *conductor) tornPod(ev PodReport) {
	c.promotion.torn = true
	c.podGone(PodGone{Job: c.id, Pod: ev.Pod, Node: ev.Node, Text: ev.Event.Text})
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

package conduct

import (
	"fmt"
	"time"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/scheduler"
)

// lateAfter is how long images may be on their way to the disks before the user hears that
// the job has no new checkpoint. Large ones have three times what the last ones took.
const lateAfter = 30 * time.Second

// lateAt is when the next disk is late with an image of the checkpoint under way, 0 for never.
// As long as none can be, it is the earliest time at which one might: that takes no look at every pod.
func (c *conductor) lateAt() time.Duration {
	if r := c.ckpt; r != nil && r.left > 0 && c.l.now < r.wrote+c.latest() {
		return r.wrote + c.latest()
	}
	if node, since := c.slowest(); node != "" {
		return since + c.latest()
	}
	return 0
}

// latest is how long a disk may take for an image.
func (c *conductor) latest() time.Duration { return max(lateAfter, 3*c.writing) }

// tellLate notes in the log that a checkpoint is late: a disk may hang, and says nothing.
// Copies to such a disk are not waited for where another node can take one.
func (c *conductor) tellLate() {
	at := c.lateAt()
	if at == 0 || at > c.l.now {
		return
	}
	r := c.ckpt
	if !r.late {
		node, since := c.slowest()
		cmd := scheduler.Late{Job: c.id, Epoch: r.epoch, Reason: fmt.Sprintf("the disk of %s has been writing its image for %v, and may hang", node, (c.l.now - since).Round(time.Second))}
		c.l.propose(r.scope, scheduler.Command{Late: &cmd}, func(Done) {})
	}
	r.late = true
	for p := range c.j.Pods {
		im := r.images[job.PodIndex(p)]
		if im == nil || im.done {
			continue
		}
		for i := range im.copying {
			if cp := &im.copying[i]; !cp.late && cp.begun+c.latest() <= c.l.now {
				cp.late = true
				c.late[cp.to] = c.l.now + c.l.cfg.CopyMax
			}
		}
		c.replicate(r, im)
	}
}

// lateUntil is when a node gets copies as others do again, 0 when it does.
func (c *conductor) lateUntil(n job.NodeID) time.Duration {
	if until := c.late[n]; until > c.l.now {
		return until
	}
	return 0
}

// slowest returns the node whose disk has been writing an image of the checkpoint under way for
// the longest time, and since when, but for those that are known to be late.
func (c *conductor) slowest() (node job.NodeID, since time.Duration) {
	r := c.ckpt
	if r == nil || r.left == 0 {
		return "", 0
	}
	for p := range c.j.Pods {
		im := r.images[job.PodIndex(p)]
		if im == nil && !r.late {
			return c.j.Pods[p].Node, r.wrote
		}
		if im == nil || im.done {
			continue
		}
		for _, cp := range im.copying {
			if !cp.late && (node == "" || cp.begun < since) {
				node, since = cp.to, cp.begun
			}
		}
	}
	return node, since
}

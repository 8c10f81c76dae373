package conduct

import (
	"fmt"
	"time"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/scheduler"
)

// lateAfter is how long images may take to reach the disks before the user is warned that the job has no new
// checkpoint. Large images get three times as long as the previous ones took.
const lateAfter = 30 * time.Second

// lateAt returns when the next disk becomes late with an image of the checkpoint under way, 0 for never.
// While no disk can be late yet, it returns the earliest possible time, which avoids a scan of all pods.
func (c *conductor) lateAt() time.Duration {
	if r := c.ckpt; r != nil && r.left > 0 && c.l.now < r.wrote+c.latest() {
		return r.wrote + c.latest()
	}
	if node, since := c.slowest(); node != "" {
		return since + c.latest()
	}
	return 0
}

// lateRate is the rate at which no image is late, in bytes a second: that of gigabit Ethernet. A late copy is
// sent to another node as well, which would only slow down one that is merely large.
const lateRate = 100 << 20

// latest is how long a disk may take for an image of the checkpoint under way.
func (c *conductor) latest() time.Duration {
	return max(lateAfter, 3*c.writing, time.Duration(c.ckpt.kept/lateRate)*time.Second)
}

// tellLate records in the log that a checkpoint is late, because a hanging disk reports no error. The
// checkpoint does not wait for a copy to such a disk if another node can take one.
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

// lateUntil returns when a late node becomes a normal target for copies again, 0 if it is one now.
func (c *conductor) lateUntil(n job.NodeID) time.Duration {
	if until := c.late[n]; until > c.l.now {
		return until
	}
	return 0
}

// slowest returns the node whose disk has been writing an image of the checkpoint under way for the longest
// time, and since when. It skips nodes that are already known to be late.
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

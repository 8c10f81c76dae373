package conduct

import (
	"fmt"
	"time"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/scheduler"
)

// lateAfter is how long a disk may make no progress with an image before the user is warned that the job has
// no new checkpoint. Large images get three times as long as the previous ones took.
const lateAfter = 30 * time.Second

// disks is what is known of the disks that take the images of a checkpoint.
type disks struct {
	moved map[diskWork]time.Duration // when each last made progress
	calm  time.Duration              // all have begun or made progress since then
}

// diskWork is an image on its way to the disk of a node.
type diskWork struct {
	pod  job.PodIndex
	node job.NodeID
}

// since returns when a disk was last known to work on an image that it began at the given time.
func (d *disks) since(w diskWork, begun time.Duration) time.Duration { return max(begun, d.moved[w]) }

// advanced notes that a disk works, however slowly.
func (c *conductor) advanced(ev Advanced) {
	c.headway.copied(c.l.now, ev)
	r := c.ckpt
	if r == nil || r.epoch != ev.Epoch {
		return
	}
	if r.disks.moved == nil {
		r.disks.moved = map[diskWork]time.Duration{}
	}
	r.disks.moved[diskWork{ev.Pod, ev.Node}] = c.l.now
}

// lateAt returns when the next disk becomes late with an image of the checkpoint under way, 0 for never.
// While no disk can be late yet, it returns the earliest possible time, which avoids a scan of all pods.
func (c *conductor) lateAt() time.Duration {
	r := c.ckpt
	if r == nil || r.left == 0 {
		return 0
	}
	if at := max(r.wrote, r.disks.calm) + c.latest(); c.l.now < at {
		return at
	}
	node, _, since := c.slowest()
	if node == "" {
		return 0
	}
	r.disks.calm = since
	return since + c.latest()
}

// lateRate is the rate at which no image is late, in bytes a second: that of gigabit Ethernet. A late copy is
// sent to another node as well, which would only slow down one that is merely large.
const lateRate = 100 << 20

// latest is how long a disk may make no progress with an image of the checkpoint under way. It grows with
// the image, as some steps report none, such as the final sync.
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
		node, begun, _ := c.slowest()
		cmd := scheduler.Late{Job: c.id, Epoch: r.epoch, Reason: fmt.Sprintf("the disk of %s has been writing its image for %v, and may hang", node, (c.l.now - begun).Round(time.Second))}
		c.l.propose(r.scope, scheduler.Command{Late: &cmd}, func(Done) {})
	}
	r.late = true
	for p := range c.j.Pods {
		im := r.images[job.PodIndex(p)]
		if im == nil || im.done {
			continue
		}
		for i := range im.copying {
			if cp := &im.copying[i]; !cp.late && r.disks.since(diskWork{im.pod, cp.to}, cp.begun)+c.latest() <= c.l.now {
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

// slowest returns the node whose disk has made no progress with an image of the checkpoint under way for the
// longest time, when it began that image, and since when. It skips nodes that are already known to be late.
func (c *conductor) slowest() (node job.NodeID, begun, since time.Duration) {
	r := c.ckpt
	consider := func(w diskWork, at time.Duration) {
		if last := r.disks.since(w, at); node == "" || last < since {
			node, begun, since = w.node, at, last
		}
	}
	for i, p := range c.j.Pods {
		im := r.images[job.PodIndex(i)]
		if im == nil && !r.late {
			consider(diskWork{job.PodIndex(i), p.Node}, r.wrote)
		}
		if im == nil || im.done {
			continue
		}
		for _, cp := range im.copying {
			if !cp.late {
				consider(diskWork{im.pod, cp.to}, cp.begun)
			}
		}
	}
	return node, begun, since
}

package conduct

import (
	"slices"
	"time"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/scheduler"
)

// closing is the removal of an ended job's pods.
type closing struct {
	left  int           // pods whose end is not known yet
	at    time.Duration // the job is not retired before this time
	asked bool
	empty []job.PodIndex // pods without running ranks, as after a refused restore: their output would never end
}

func (k *closing) next(d *deadline) {
	if !k.asked && k.left == 0 {
		d.by(k.at)
	}
}

// end kills the pods of an ended job. The job is not retired before those on dead
// nodes are fenced, so that a restart never runs beside them. rec is the recovery that
// was under way, nil for none.
func (c *conductor) end(rec *recovery) {
	c.refuseWanted("the job has ended")
	for _, v := range c.suspend.waiting {
		c.answer(v, Answer{Failure: orEnded(nil)})
	}
	c.suspend.waiting = nil
	c.broker.reset()
	c.l.attempt++
	c.closing = closing{at: c.l.now}
	if rec != nil && rec.withoutRanks() {
		c.closing.empty = rec.r.LostPods()
	}
	if rec != nil && rec.refused { // the survivors are frozen, and a restart prints their backlog
		c.closing.empty = c.pods()
	}
	if c.adopted { // former builds are not known
		c.closing.at = max(c.l.now, c.l.guard.over(c.l.guard.former))
	}
	for _, p := range c.j.Pods {
		if p.Node != "" {
			c.places = append(c.places, scheduler.OldPod{Pod: p.Index, Place: c.where(p.Index)})
		}
	}
	var last []scheduler.OldPod
	listed := map[scheduler.OldPod]bool{}
	for _, o := range c.places {
		if c.l.st.IsAlive(o.Place) && !listed[o] {
			last, listed[o] = append(last, o), true
		}
	}
	c.closing.left = len(last)
	c.afterFiles(rec, func() {
		c.afterSuspending(rec, last, func() {
			for _, o := range last {
				c.killLast(o)
			}
		})
	})
	if e := c.j.Newest(); e != nil { // kept: a fresh cluster must be able to read it
		c.sealAll(*e, func() { c.closing.left++ }, func(Done) { c.closing.left-- })
	}
}

// withoutRanks reports whether the new pods are known to be empty: a restart is still at its files, or a job that
// starts again was not released.
func (r *recovery) withoutRanks() bool {
	return r.r.OnConflict != job.ConflictLeave && (r.files.unchecked || !r.files.done) || r.r.Epoch == 0 && r.r.Live == 0 && r.left > 0
}

// killLast kills a pod of an ended job, and retries as long as its node is alive.
func (c *conductor) killLast(o scheduler.OldPod) {
	drain := o.Place == c.where(o.Pod) && !slices.Contains(c.closing.empty, o.Pod)
	final := !c.j.KeepImages || c.j.Unheard // by the time mpirun learns of the end, no pod is left to remove journals
	if s := c.j.Shared; s != nil && len(s.Epochs) > 0 && c.j.State != job.Done {
		final = false // it can be restarted from there
	}
	c.l.request(c.scope, c.l.cfg.KillMax, c.l.cfg.KillMax, func(ref Ref, timeout time.Duration) Action {
		return KillPod{Ref: ref, Job: c.id, Pod: o.Pod, Node: o.Place.Node, UpTo: c.inc, Drain: drain, Final: final, Timeout: timeout}
	}, func(d Done) {
		if d.Failure != nil && c.l.st.IsAlive(o.Place) {
			c.killLast(o)
			return
		}
		c.closing.left--
	}).again = true // its files may take a while
}

// endOn retires the job once none of its pods is left.
func (c *conductor) endOn() {
	k := &c.closing
	if k.asked || k.left > 0 || c.l.now < k.at {
		return
	}
	for _, o := range c.places {
		if !c.l.st.IsAlive(o.Place) && !c.l.guard.fenced(o.Place) {
			k.at = c.l.now + c.l.cfg.Retry
			return
		}
	}
	k.asked = true
	if !c.j.KeepImages {
		for _, n := range c.holders {
			if c.l.st.Nodes[n].State == scheduler.Alive {
				c.l.emit(Drop{Node: n, Job: c.id, Finished: c.j.Finished()})
			}
		}
	}
	c.l.propose(c.scope, scheduler.Command{Retire: &scheduler.Retire{Job: c.id}}, func(Done) {})
}

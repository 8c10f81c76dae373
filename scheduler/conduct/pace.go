package conduct

import (
	"math"
	"time"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/scheduler"
)

// Parameters for jobs that let the cluster choose their checkpoint interval.
const (
	paceShare = 0.02 // of its run time may go into checkpoints
	paceMax   = time.Hour

	// paceOfClient is too long to come before a client's next request. Unlike none, it lets checkpoints be brought forward.
	paceOfClient = 365 * 24 * time.Hour

	// Until deaths are observed, a node is assumed to die once a year. This prior has the weight of a tenth of
	// a death in a tenth of a year, so observations soon outweigh it.
	nodeLife   = 365 * 24 * time.Hour
	lifeWeight = 0.1
)

// paceFor returns the checkpoint interval for a job whose checkpoints each take cost from its run time, and
// which loses a node every life on average. The interval is long enough for checkpoints to take at most
// paceShare, but no longer than sqrt(2 cost life), beyond which the lost work costs more than the checkpoints
// saved. It is never shorter than usual: such cheap checkpoints go unnoticed.
func paceFor(usual, cost, life time.Duration) time.Duration {
	affordable := cost.Seconds() / paceShare
	best := math.Sqrt(2 * cost.Seconds() * life.Seconds())
	every := time.Duration(min(affordable, best, paceMax.Seconds()) * float64(time.Second))
	return max(usual, every.Round(time.Second))
}

// life estimates the mean time until one of the given number of nodes dies, from the deaths in this term.
func (l *Leader) life(nodes int) time.Duration {
	seen := (l.now - l.start).Seconds() * float64(len(l.st.AliveNodes()))
	each := (lifeWeight*nodeLife.Seconds() + seen) / (lifeWeight + float64(l.deaths))
	return time.Duration(each / float64(nodes) * float64(time.Second))
}

// deaths counts the nodes that have died from one state to the next.
func deaths(from, to *scheduler.State) (n int) {
	for id, was := range from.Nodes {
		if was.State == scheduler.Alive && to.Nodes[id].State == scheduler.Dead {
			n++
		}
	}
	return n
}

// interval returns the time between the periodic checkpoints of a job, 0 for none.
func (c Config) interval(j *scheduler.Job) time.Duration {
	if c.CommonDir && j.Spec.CkptAuto && j.Interval() > 0 {
		return paceOfClient
	}
	return j.Interval()
}

// keepPace adapts the checkpoint interval to what the checkpoint of e cost the ranks: its stall, plus the run
// time lost afterwards (lost).
func (c *conductor) keepPace(e *scheduler.Epoch, lost float64) {
	begun, ours := c.freezeAt[e.Epoch]
	if !c.j.Spec.CkptAuto || c.j.Spec.CkptInterval == 0 || !ours || c.l.cfg.CommonDir {
		return
	}
	cost := e.StallMS + lost
	if c.costMS == 0 && c.j.Pace != nil {
		c.costMS = c.j.Pace.CostMS
	}
	if c.costMS > 0 {
		cost = (cost + c.costMS) / 2 // smoothed, as one checkpoint may have met a busy disk
	}
	c.costMS = cost
	usual, now := c.j.Spec.CkptInterval, c.j.Interval()
	every := paceFor(usual, time.Duration(cost*float64(time.Millisecond)), c.l.life(len(c.j.Pods)))
	if every == now || every != usual && 2*every < 3*now && 3*every > 2*now {
		return // a small change is not worth a log entry
	}
	cmd := scheduler.SetPace{Job: c.id, Pace: job.Pace{Every: every, CostMS: cost}}
	c.l.propose(c.scope, scheduler.Command{SetPace: &cmd}, func(d Done) {
		if d.Failure == nil && c.ckpt == nil && len(c.wanted) == 0 && c.schedule.at > 0 && c.schedule.delay == 0 {
			c.planAfter(begun)
		}
	})
}

package conduct

import (
	"time"

	"github.com/lampause/lampause/internal/base/cost"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/scheduler"
)

// Parameters for jobs that let the cluster choose their checkpoint interval.
const (
	// paceOfClient is too long to come before a client's next request. Unlike none, it lets checkpoints be brought forward.
	paceOfClient = 365 * 24 * time.Hour

	// lifeWeight is the weight of cost.NodeLife as a prior: a tenth of a death in a tenth of that time, so
	// observations soon outweigh it.
	lifeWeight = 0.1
)

// life estimates the mean time until one of the given number of nodes dies, from the deaths in this term.
func (l *Leader) life(nodes int) time.Duration {
	seen := (l.now - l.start).Seconds() * float64(len(l.st.AliveNodes()))
	each := (lifeWeight*cost.NodeLife.Seconds() + seen) / (lifeWeight + float64(l.deaths))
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

// interval returns the time between the periodic checkpoints of a job as the log has it, 0 for none.
func (c Config) interval(j *scheduler.Job) time.Duration {
	if c.CommonDir && j.Spec.CkptAuto && j.Interval() > 0 {
		return paceOfClient
	}
	return j.Interval()
}

// pacer measures what the checkpoints of a job cost, and spaces the periodic ones accordingly. The log has the
// interval as planned after the latest measurement.
type pacer struct {
	c       *conductor
	meter   *meter // of the newest committed checkpoint, nil before the first of this term
	account cost.Account
	every   time.Duration // from that checkpoint to the next; 0: as in the log
	planned time.Duration // the schedule's time, unless something else has set that since
	stored  job.Epoch     // the newest whose copy to a shared directory is in the account
}

// chooses reports whether the interval is the leader's to choose.
func (p *pacer) chooses() bool {
	s := &p.c.j.Spec
	return s.CkptAuto && s.CkptInterval > 0 && !p.c.l.cfg.CommonDir
}

// interval returns the time from the latest checkpoint to the next periodic one, 0 for none.
func (p *pacer) interval() time.Duration {
	if p.every > 0 {
		return p.every
	}
	return p.c.l.cfg.interval(p.c.j)
}

func (p *pacer) intervalFor(a cost.Account) time.Duration {
	return a.Interval(p.c.j.Spec.CkptInterval, p.c.l.life(len(p.c.j.Pods)))
}

// committed plans the checkpoint after r. Until its measurement ends, r counts with the most that it can have cost.
func (p *pacer) committed(r *checkpoint) {
	if p.meter = r.meter; p.meter != nil {
		most := p.meter.committed(r)
		if p.account = p.account.Charge(r.begun, most.Stall); p.chooses() {
			p.every = p.intervalFor(p.account.Add(most.Wall))
		}
	}
	p.c.planAfter(r.begun)
	p.planned = p.c.schedule.at
}

// measured takes the result of a meter.
func (p *pacer) measured(e job.Epoch, parts cost.Parts) {
	c, total := p.c, parts.Total()
	p.add(total - parts.Stall)
	p.charge(e, parts)
	every, was := p.every, c.j.Interval()
	if !p.chooses() || every == was || every != c.j.Spec.CkptInterval && (every-was).Abs() < was/10 {
		return // a small change is not worth a log entry
	}
	c.l.propose(c.scope, scheduler.Command{SetPace: &scheduler.SetPace{Job: c.id, Pace: job.Pace{Every: every, CostMS: ms(total)}}}, func(Done) {})
}

// charge records the cost of a checkpoint in the log.
func (p *pacer) charge(e job.Epoch, parts cost.Parts) {
	c := p.c
	c.l.propose(c.scope, scheduler.Command{Charge: &scheduler.Charge{Job: c.id, Epoch: e, MS: ms(parts.Total()), Parts: parts}}, func(Done) {})
}

// interrupt follows the end of the meter's scope, as by a recovery. A checkpoint that is not measured yet is charged as
// if its readings had failed. That is an upper bound, so the interval stays as in the log.
func (p *pacer) interrupt() {
	p.every = 0
	if m, j := p.meter, p.c.j; m != nil && m.epoch > j.Cost.Epoch && !j.State.Final() {
		parts := m.parts
		parts.CPU = parts.Wall
		p.charge(m.epoch, parts.Without(m.held))
	}
}

// followStore charges the copy of a checkpoint to a shared directory, so that a job has one budget for both places.
func (p *pacer) followStore() {
	if is := p.c.j.Cost; is.StoreEpoch > p.stored {
		if p.stored = is.StoreEpoch; p.meter != nil {
			p.add(cost.FromMS(is.StoreMS))
		}
	}
}

// add charges more to the latest checkpoint, and moves the next one if that is still the periodic one.
func (p *pacer) add(more time.Duration) {
	c := p.c
	if p.account = p.account.Add(more); !p.chooses() {
		return
	}
	if p.every = p.intervalFor(p.account); c.schedule.at > c.l.now && c.schedule.at == p.planned {
		c.planAfter(p.meter.begun)
		p.planned = c.schedule.at
	}
}

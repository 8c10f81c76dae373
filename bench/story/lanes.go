package story

import "time"

// blow is an event that is planned: it comes when the job has computed so long in a run.
type blow struct {
	kind  Kind
	after time.Duration
}

// plan is what the batch system is going to do.
type plan struct {
	blows []blow
	queue time.Duration
}

// schedule plans the events for a job of that length. They take 90 % of it: enough is
// left that the job sees the last one, and so little that it ends within its limit. The
// power fails in the last run, where nothing has to be invented for the plain job: it
// would meet a later time limit at another moment than the job that kept its nodes.
func schedule(length time.Duration) plan {
	percent := func(n time.Duration) time.Duration { return length * n / 100 }
	return plan{
		blows: []blow{{TimeLimit, percent(35)}, {Preemption, percent(8)}, {TimeLimit, percent(35)}, {PowerOff, percent(12)}},
		queue: percent(4),
	}
}

// defaultInterval is the time between checkpoints for a job of that length.
func defaultInterval(length time.Duration) time.Duration {
	return max(time.Second, (length / 10).Truncate(time.Second))
}

// What a job does during a span; the figure has styles of these names.
const (
	kept   = "kept"   // work that counts
	lost   = "lost"   // work that has to be done again
	still  = "still"  // lampause boots, saves, restarts or repairs
	queued = "queued" // no nodes
)

// span is a stretch of a lane, in seconds.
type span struct {
	what     string
	from, to float64
}

// spans divides a lane, without gaps, from 0 to its end.
func (l Lane) spans() []span {
	var all []span
	at := 0.0
	until := func(to float64, what string) {
		if to > at {
			all = append(all, span{what, at, to})
			at = to
		}
	}
	for _, r := range l.Runs {
		until(r.Begin, queued)
		until(r.Going, still)
		if p := r.Pause; p != nil {
			until(p.Back, kept)
			until(p.Off, lost)
			until(p.On, still)
		}
		if r.Killed {
			until(r.Leaving, lost)
		}
		until(r.Leaving, kept)
		until(r.End, still)
	}
	return all
}

// End returns when the job was done, in seconds.
func (l Lane) End() float64 {
	if len(l.Runs) == 0 {
		return 0
	}
	return l.Runs[len(l.Runs)-1].End
}

// Lost returns the seconds of work that had to be done again.
func (l Lane) Lost() float64 {
	sum := 0.0
	for _, s := range l.spans() {
		if s.what == lost {
			sum += s.to - s.from
		}
	}
	return sum
}

// lifted reports whether the last run took longer than the time limit, which has ended
// the first one.
func (l Lane) lifted() bool {
	if len(l.Runs) < 2 {
		return false
	}
	first, last := l.Runs[0], l.Runs[len(l.Runs)-1]
	return last.End-last.Begin > first.End-first.Begin
}

// Complete reports whether the job met all events. It does not when it runs much faster
// than it did undisturbed, or is so short that it ends during a checkpoint.
func (s Story) Complete() bool { return len(s.Events) == len(schedule(0).blows) }

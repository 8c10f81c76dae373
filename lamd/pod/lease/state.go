package lease

import "time"

// phase is what the lease allows.
type phase int

const (
	held    phase = iota // the ranks may compute
	expired              // the ranks are frozen, the link is down
)

// state is the pure core of the lease: when the pod's right to compute
// ends. Times are CLOCK_BOOTTIME, which goes on while the machine sleeps. A
// zero ttl means that there is no lease and nothing ever expires.
//
// A frozen pod does no harm, and goes on when the network is back. lamd learns from the log whether
// the job runs elsewhere. The pod ends by itself only when its lease has not been renewed for so
// long that its cluster must be gone. That time, orphan, counts from when the freeze was due *and
// noticed*, as no renewal was possible while the machine slept.
type state struct {
	phase    phase
	deadline time.Duration
	asked    bool          // the lease was requested; else it is the initial one
	death    time.Duration // when an expired lease ends the pod
	ttl      time.Duration
	orphan   time.Duration // how long to wait for the renewal of an expired lease
}

// newState starts the initial lease, of length ttl, at now. No leader has granted it: it is for the
// ranks of a new job, which replace no others. See Keeper.Valid.
func newState(now, ttl, orphan time.Duration) state {
	return state{deadline: now + ttl, ttl: ttl, orphan: orphan}
}

// Action is what a lease demands of its pod.
type Action int

// The actions.
const (
	Nothing Action = iota
	Freeze         // stop the ranks, cut the pod off
	Thaw           // connect the pod, let the ranks go on
	End            // end the pod unless all its ranks have ended; due again and again
)

// renew applies a renewal that was requested at sent and is valid for ttl. It ignores a renewal that
// is older than the known one, or that ran out in transit.
func (l state) renew(now, sent, ttl time.Duration) (state, Action) {
	if ttl == 0 && l.phase == expired { // no lease, but its cluster is there
		l.death = now + l.orphan
	}
	if l.ttl == 0 || sent > now || sent+ttl <= now || l.asked && sent+ttl <= l.deadline {
		return l, Nothing
	}
	l.deadline, l.asked = sent+ttl, true
	return l.tick(now)
}

// tickEvery is the longest sleep of the driver.
const tickEvery = time.Second

// excuse takes the time between two ticks. If the pod was suspended in it, it has not waited for its cluster.
func (l state) excuse(gap time.Duration) state {
	if l.phase == expired && gap > 2*tickEvery {
		l.death += gap
	}
	return l
}

// tick compares the clock with the lease.
func (l state) tick(now time.Duration) (state, Action) {
	switch {
	case l.ttl == 0:
		return l, Nothing
	case now >= l.deadline && l.phase == held:
		l.phase, l.death = expired, now+l.orphan
		return l, Freeze
	case now >= l.deadline && now >= l.death:
		l.death = now + l.orphan
		return l, End
	case now < l.deadline && l.phase == expired:
		l.phase = held
		return l, Thaw
	}
	return l, Nothing
}

// next returns when tick is due: the driver sleeps until then.
func (l state) next() (time.Duration, bool) {
	switch {
	case l.ttl == 0:
		return 0, false
	case l.phase == expired:
		return l.death, true
	}
	return l.deadline, true
}

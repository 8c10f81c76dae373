package cost

import (
	"math"
	"time"
)

const (
	// Payback is how many times its estimated cost a job runs to pay for a checkpoint. Jobs are promised 2 %:
	// this 1 % is 1.43 % if the estimate is 0.7 times the truth, which leaves 0.57 % for idle daemons.
	Payback = 100

	// NodeLife is the mean time until a node dies, as long as nothing better is known.
	NodeLife = 365 * 24 * time.Hour

	// BatchInterval is the least time between the checkpoints of a batch job, unless its owner names another.
	BatchInterval = 10 * time.Minute

	// mostOwed bounds a debt, as a multiple of the dearest checkpoint in it. A burst of requested checkpoints
	// must not leave the job without periodic ones for hours.
	mostOwed = 3
)

// Account holds what a job's checkpoints have cost and its run time has not yet paid for. So a checkpoint that
// comes early, for whatever reason, postpones the next periodic one. The zero value owes nothing.
type Account struct {
	begun   time.Duration // the latest checkpoint, on the caller's clock
	latest  time.Duration // its cost
	owed    time.Duration // at begun, including latest
	dearest time.Duration // of those that are not paid for
}

// Charge returns the account after a checkpoint that began at the given time.
func (a Account) Charge(begun, cost time.Duration) Account {
	if a.owed -= (begun - a.begun) / Payback; a.owed <= 0 {
		a.owed, a.dearest = 0, 0
	}
	a.begun, a.latest = begun, 0
	return a.Add(cost)
}

// Add returns the account after further cost of the latest checkpoint.
func (a Account) Add(cost time.Duration) Account {
	a.latest += cost
	a.dearest = max(a.dearest, a.latest)
	a.owed = min(a.owed+cost, mostOwed*a.dearest)
	return a
}

// Interval returns the time from the start of the latest checkpoint to that of the next, for a job that loses a
// node every life on average. It is long enough to pay for what is owed, but no longer than sqrt(2 cost life),
// beyond which the lost work costs more than the checkpoints saved. It is never shorter than least.
func (a Account) Interval(least, life time.Duration) time.Duration {
	best := math.Sqrt(2 * a.latest.Seconds() * life.Seconds())
	every := min(Payback*a.owed, time.Duration(best*float64(time.Second)))
	return max(least, every.Round(time.Second))
}

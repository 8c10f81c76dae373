package lead

import (
	"time"
)

// lookEvery is the longest time between two readings of a leader's clock. If
// stoodStill or more has passed between them, the daemon did not run.
const (
	lookEvery  = time.Second
	stoodStill = 2 * lookEvery
)

// wakeClock is the time since boot without the time in which the daemon did not run,
// because it was stopped or the machine slept. The daemon could receive no answers then, so
// that time must not count against other nodes' deadlines. The clock is never ahead of real
// time: a lease that has run out by this clock has really run out. One goroutine uses it.
type wakeClock struct {
	last time.Duration // newest reading, by the machine's clock
	at   time.Duration // ... by this one
}

// read takes a reading of the machine's clock; slept is what it leaves out.
func (c *wakeClock) read(now time.Duration) (at, slept time.Duration) {
	gap := max(now-c.last, 0)
	if c.last > 0 && gap >= stoodStill {
		gap, slept = 0, gap
	}
	c.last = max(now, c.last)
	c.at += gap
	return c.at, slept
}

package machine

import (
	"testing"
	"time"

	"github.com/lampause/lampause/batch/internal/system"
	"github.com/lampause/lampause/internal/base/cost"
)

// TestNext goes through runs: when the next checkpoint begins, and whether it is the
// last one.
func TestNext(t *testing.T) {
	const s, m, h = time.Second, time.Minute, time.Hour
	for _, c := range []struct {
		name string
		p    pace
		wait time.Duration
		last bool
	}{
		{"no limit, the first tells how long one takes", pace{interval: 10 * m, left: system.Unlimited}, m, false},
		{"no limit", pace{interval: 10 * m, left: system.Unlimited, since: 4 * m, took: s}, 6 * m, false},
		{"short interval", pace{interval: 5 * s, left: system.Unlimited}, 5 * s, false},
		{"a day, first", pace{interval: 10 * m, left: 24 * h}, m, false},
		{"a day, later", pace{interval: 10 * m, left: 20 * h, since: 10 * m, took: 20 * s}, 0, false},
		{"the last one has twice the time of the one before", pace{interval: 10 * m, left: 5 * m, since: 8 * m, took: m}, 2*m + 50*s, true},
		{"a queue of one minute, first", pace{interval: 10 * m, left: m}, 15 * s, false},
		{"a queue of one minute", pace{interval: 10 * m, left: 45 * s, since: 0, took: 100 * time.Millisecond}, 34*s + 800*time.Millisecond, true},
		{"asked for", pace{interval: 10 * m, before: 20 * s, left: m}, 15 * s, false},
		{"the program asks, the last one is next", pace{interval: h, left: h, since: 5 * m, took: s, asked: true}, 0, false},
		{"the program asks just before the last one", pace{interval: h, left: 13 * s, since: 5 * m, took: s, asked: true}, s, true},
		{"a loss in the journal", pace{interval: h, left: 2 * h, since: s, took: s, lost: true}, 0, false},
		{"repeated losses", pace{interval: h, left: 2 * h, since: s, took: s, lost: true, lostAgain: true}, 19 * s, false},
		{"one failed", pace{interval: 10 * m, left: h, since: 10 * m, took: s, fails: 12}, 2 * m, false},
		{"one failed, another one would be too late", pace{interval: 10 * m, left: m, since: 10 * m, took: s, fails: 12}, 48 * s, true},
		{"the last one failed", pace{interval: 10 * m, left: 5 * s, since: s, took: s, fails: 1}, s, true},
		{"nothing is left", pace{interval: 10 * m, left: 0, took: s}, 0, true},
		{"nothing is left, never measured", pace{interval: 10 * m, left: 0}, 0, true},
		{"too late already", pace{interval: 10 * m, left: 30 * s, took: m}, 0, true},
	} {
		t.Run(c.name, func(t *testing.T) {
			if wait, last := c.p.next(); wait != c.wait || last != c.last {
				t.Errorf("%v, last %v; want %v, last %v", wait, last, c.wait, c.last)
			}
		})
	}
}

// The default interval goes by the cost, a named one and the margin by the time until a checkpoint is durable.
func TestInterval(t *testing.T) {
	const s, m, h = time.Second, time.Minute, time.Hour
	for name, c := range map[string]struct {
		named bool
		left  time.Duration
		done  Checkpointed
		want  time.Duration // from the start of that checkpoint
	}{
		"cheap":                         {false, 99 * h, Checkpointed{Took: 5 * s, Cost: 2 * s}, 10 * m},
		"dear":                          {false, 99 * h, Checkpointed{Took: 20 * s, Cost: 12 * s}, 20 * m},
		"slow storage, and cheap":       {false, 99 * h, Checkpointed{Took: 5 * m, Cost: 2 * s}, 10 * m},
		"many nodes":                    {false, 99 * h, Checkpointed{Took: 2 * m, Cost: m, Nodes: 1000}, 1945 * s},
		"named":                         {true, 99 * h, Checkpointed{Took: 20 * s, Cost: 12 * s}, 10 * m},
		"named: one part in twenty":     {true, 99 * h, Checkpointed{Took: 5 * m, Cost: 2 * s}, 100 * m},
		"the margin is twice the whole": {false, 9 * m, Checkpointed{Took: m, Cost: s}, 6*m - Reserve},
	} {
		st := started(Policy{Named: c.named}, c.left)
		st.policy.Interval, st.now = 10*m, m
		st.begin(periodic)
		st.record(c.done)
		if wait, _ := st.next(); wait != c.want {
			t.Errorf("%s: %v, want %v", name, wait, c.want)
		}
	}
}

// A script with a step every minute keeps the budget, and still gets its periodic checkpoints.
func TestStepsShareTheBudget(t *testing.T) {
	const span = 10 * time.Hour
	st := started(Policy{}, system.Unlimited)
	st.policy.Interval = 10 * time.Minute
	lost, count := time.Duration(0), map[kind]int{}
	for ; st.now < span; st.now += time.Minute {
		done := Checkpointed{Took: time.Second, Cost: time.Second}
		if wait, _ := st.next(); wait == 0 {
			st.begin(periodic)
			done = Checkpointed{Took: 6 * time.Second, Cost: 5 * time.Second}
		} else if st.onStepBegan(); st.Computing() {
			continue
		}
		count[st.checkpoints.current]++
		lost += done.Cost
		st.record(done)
	}
	if lost > span/cost.Payback+10*time.Second || count[periodic] < 30 || count[betweenSteps] < 30 {
		t.Errorf("lost %v to %v", lost, count)
	}
}

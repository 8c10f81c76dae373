package bench

import (
	"fmt"
	"strings"
	"time"
)

// tick says that a program had done so many steps at some time (bench/mpi/tick.h).
type tick struct {
	step int64
	at   time.Time
}

// ticks are a program's own record of when it ran, oldest first. They come every 10 ms, so a
// pause appears up to that much longer than it was.
type ticks []tick

// parseTicks reads the ticks in a program's output. One that was taken before a checkpoint and is
// printed again after a rollback is left out.
func parseTicks(output string) (all ticks) {
	for line := range strings.Lines(output) {
		var step, us int64
		if _, err := fmt.Sscanf(line, "tick %d %d\n", &step, &us); err != nil || !strings.HasSuffix(line, "\n") {
			continue
		}
		if at := time.UnixMicro(us); len(all) == 0 || at.After(all.last().at) {
			all = append(all, tick{step, at})
		}
	}
	return all
}

func (ts ticks) last() tick { return ts[len(ts)-1] }

// after returns the ticks that are later than t.
func (ts ticks) after(t time.Time) ticks {
	for len(ts) > 0 && !ts[0].at.After(t) {
		ts = ts[1:]
	}
	return ts
}

// kept returns the ticks whose work no rollback has undone. Between two of them, then, lie both
// the pause of a rollback and the work that it made void.
func (ts ticks) kept() (out ticks) {
	for _, t := range ts {
		for len(out) > 1 && out.last().step >= t.step {
			out = out[:len(out)-1]
		}
		out = append(out, t)
	}
	return out
}

// leastPause is the shortest time between ticks that is taken for a pause, and not for a wait for a core.
const leastPause = 50 * time.Millisecond

// pauses returns the longest time between two ticks that ends after from, and the sum of all that
// are pauses, which includes the longest in any case.
func (ts ticks) pauses(from time.Time) (longest, sum time.Duration) {
	for i := max(1, len(ts)-len(ts.after(from))); i < len(ts); i++ {
		gap := ts[i].at.Sub(ts[i-1].at)
		longest = max(longest, gap)
		if gap >= leastPause {
			sum += gap
		}
	}
	return longest, max(longest, sum)
}

// pace is the steps per second from the first tick to the last, of at least two.
func (ts ticks) pace() float64 {
	return float64(ts.last().step-ts[0].step) / ts.last().at.Sub(ts[0].at).Seconds()
}

// lost returns how much further a program would be at its last tick, in seconds, had it kept a
// pace since from: pauses, repeated work and slower steps together. There are ticks up to from.
func (ts ticks) lost(from time.Time, pace float64) float64 {
	first := ts[len(ts)-len(ts.after(from))-1]
	return ts.last().at.Sub(first.at).Seconds() - float64(ts.last().step-first.step)/pace
}

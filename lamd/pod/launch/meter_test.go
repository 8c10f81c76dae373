package launch

import (
	"testing"
	"time"
)

func TestLost(t *testing.T) {
	start := time.Now()
	at := func(seconds int, waited map[int]time.Duration) reading {
		return reading{at: start.Add(time.Duration(seconds) * time.Second), waited: waited}
	}
	type waits = map[int]time.Duration
	const second = time.Second
	for name, c := range map[string]struct {
		m    meter
		end  reading
		want time.Duration
	}{
		"nothing was begun":  {meter{quiet: at(0, nil)}, at(9, waits{1: second}), 0},
		"the slowest counts": {meter{at(0, waits{1: 0, 2: 0}), at(10, waits{1: 0, 2: 0})}, at(12, waits{1: second, 2: second / 2}), second},
		"as busy as before":  {meter{at(0, waits{1: 0}), at(10, waits{1: 5 * second})}, at(12, waits{1: 6 * second}), 0},
		"busier than before": {meter{at(0, waits{1: 0}), at(10, waits{1: 5 * second})}, at(12, waits{1: 7 * second}), second},
		"calmer than before": {meter{at(0, waits{1: 0}), at(10, waits{1: 5 * second})}, at(12, waits{1: 5 * second}), 0},
		"a new process":      {meter{at(0, waits{1: 0}), at(10, waits{1: 0})}, at(12, waits{1: 0, 7: second}), 0},
	} {
		if got := c.m.lost(c.end); got != c.want {
			t.Errorf("%s: %v, want %v", name, got, c.want)
		}
	}
}

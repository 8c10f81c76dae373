package lead

import (
	"testing"
	"time"
)

// What a leader slept through is not held against others; all else counts.
func TestClockWithoutSleep(t *testing.T) {
	const s = time.Second
	var c wakeClock
	for _, r := range []struct{ machine, want, slept time.Duration }{
		{100 * s, 100 * s, 0}, // begins with the machine's
		{101 * s, 101 * s, 0},
		{101 * s, 101 * s, 0},
		{116 * s, 101 * s, 15 * s},
		{117 * s, 102 * s, 0},
		{116 * s, 102 * s, 0}, // no clock goes back
		{118 * s, 103 * s, 0},
		{4000 * s, 103 * s, 3882 * s},
		{4000*s + lookEvery, 103*s + lookEvery, 0},
	} {
		if at, slept := c.read(r.machine); at != r.want || slept != r.slept {
			t.Errorf("at %v: %v, slept %v; want %v, %v", r.machine, at, slept, r.want, r.slept)
		}
	}
}

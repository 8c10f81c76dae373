package memory

import (
	"testing"
	"time"
)

func TestPressure(t *testing.T) {
	const mb, ms = 1 << 20, time.Millisecond
	for _, c := range []struct {
		inUse, available int64
		ranks            int
		crowds           bool
		again            time.Duration
	}{
		{500, 40000, 1, false, lookMost},
		{500, 8192, 1, false, 250 * ms},
		{500, 8192, 4, false, 125 * ms},
		{140, 300, 1, false, lookLeast},
		{140, 130, 1, true, lookLeast}, // a rank takes that between two looks
		{5, 130, 1, false, lookSmall},
		{256000, 32768, 64, true, 125 * ms},
	} {
		if crowds, again := pressure(c.inUse*mb, c.available*mb, c.ranks); crowds != c.crowds || again != c.again {
			t.Errorf("%+v: %v, %v", c, crowds, again)
		}
	}
}

// TestRoomWithin: a buffer of the size that has room causes no pressure, and one that causes none may stay.
func TestRoomWithin(t *testing.T) {
	const mb = 1 << 20
	for _, c := range []struct{ inUse, free, want int64 }{
		{0, 156000, 117000},
		{0, 1000, 616},
		{0, 400, 95},
		{0, 120, 25},
		{0, 60, 10},
		{0, 30, 0},
		{700, 300, 700},
		{700, 200, 516},
	} {
		room := roomWithin(c.inUse*mb, c.free*mb, 20*mb)
		if crowds, _ := pressure(room, (c.inUse+c.free-20)*mb-room, 1); room != c.want*mb || crowds {
			t.Errorf("%+v: %d MB, pressure %v", c, room/mb, crowds)
		}
	}
}

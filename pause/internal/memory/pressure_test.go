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

// TestSqueeze: ranks stand still before memory is used up, and go on when twice the margin is there again.
func TestSqueeze(t *testing.T) {
	const mb = 1 << 20
	for _, c := range []struct {
		begin, available, forked int64
		running, standing        bool // whether such ranks have to stand
	}{
		{1000, 1000, 0, false, false},
		{1000, 400, 0, false, true},
		{1000, 249, 0, true, true}, // they have grown
		{1000, 1000, 5000, false, false},
		{1000, 700, 5000, false, true},
		{1000, 450, 5000, true, true},
		{120, 120, 480, true, true}, // they once ran, and took the rest between two looks
		{300, 300, 200, false, true},
		{300, 300, 100, false, false}, // all second versions fit
		{10, 10, 0, true, true},
		{10, 200, 0, false, false},
	} {
		s := squeeze{begin: c.begin * mb, burst: 400 * mb}
		if r, st := s.stand(false, c.available*mb, c.forked*mb), s.stand(true, c.available*mb, c.forked*mb); r != c.running || st != c.standing {
			t.Errorf("%+v: %v, %v", c, r, st)
		}
	}
}

package lease

import (
	"testing"
	"time"
)

// The story of a lease: renewed, lost, thawed by a late renewal, lost for good.
func TestLease(t *testing.T) {
	const ttl = 2 * time.Second
	l := newState(0, ttl, 5*ttl)
	for _, c := range []struct {
		at   time.Duration
		sent time.Duration // of a renewal; -1: only time passes
		want Action
	}{
		{1 * time.Second, -1, Nothing},
		{1 * time.Second, 900 * time.Millisecond, Nothing}, // until 2.9 s
		{2500 * time.Millisecond, -1, Nothing},
		{2600 * time.Millisecond, 500 * time.Millisecond, Nothing}, // older than what is known
		{2900 * time.Millisecond, -1, Freeze},
		{3 * time.Second, -1, Nothing},                   // once
		{4 * time.Second, 1 * time.Second, Nothing},      // had run out on its way
		{4 * time.Second, 5 * time.Second, Nothing},      // from the future
		{5 * time.Second, 4900 * time.Millisecond, Thaw}, // until 6.9 s
		{7 * time.Second, -1, Freeze},
		{16900 * time.Millisecond, -1, Nothing},
		{17 * time.Second, -1, End}, // nobody came
		{26900 * time.Millisecond, -1, Nothing},
		{27 * time.Second, -1, End},                // again: a pod whose ranks have ended is still here
		{28 * time.Second, 28 * time.Second, Thaw}, // and may be wanted
	} {
		var got Action
		if c.sent < 0 {
			l, got = l.tick(c.at)
		} else {
			l, got = l.renew(c.at, c.sent, ttl)
		}
		if got != c.want {
			t.Errorf("at %v, renewal of %v: action %d, want %d", c.at, c.sent, got, c.want)
		}
	}
}

// After a sleep past everything the ranks stand still until somebody renews, and
// the pod is given its time for that.
func TestLeaseAfterSleep(t *testing.T) {
	const ttl = time.Second
	l, a := newState(0, ttl, 5*ttl).tick(time.Hour)
	if a != Freeze {
		t.Errorf("action %d", a)
	}
	if at, on := l.next(); !on || at != time.Hour+5*ttl {
		t.Errorf("next at %v", at)
	}
	if _, a = l.renew(time.Hour+ttl, time.Hour+ttl, ttl); a != Thaw {
		t.Errorf("renewed: action %d", a)
	}
	if _, a = l.tick(time.Hour + 5*ttl); a != End {
		t.Errorf("not renewed: action %d", a)
	}
}

// A pod whose cluster says that it shall wait is no orphan.
func TestLeaseIsWaitedFor(t *testing.T) {
	const ttl = time.Second
	l, _ := newState(0, ttl, 5*ttl).tick(ttl)
	var a Action
	for at := 2 * ttl; at < 20*ttl; at += ttl {
		if l, a = l.renew(at, at, 0); a != Nothing {
			t.Errorf("at %v: action %d", at, a)
		}
		if l, a = l.tick(at); a != Nothing {
			t.Errorf("at %v: action %d", at, a)
		}
	}
	if _, a = l.tick(24 * ttl); a != End {
		t.Errorf("nobody speaks any more: action %d", a)
	}
}

func TestNoLease(t *testing.T) {
	l := newState(0, 0, time.Second)
	if _, a := l.tick(time.Hour); a != Nothing {
		t.Errorf("action %d", a)
	}
	if _, on := l.next(); on {
		t.Error("a pod without a lease waits for its end")
	}
}

// next is never later than the action that is due.
func TestLeaseWakesInTime(t *testing.T) {
	l := newState(0, time.Second, time.Minute)
	for range 3 {
		at, _ := l.next()
		if _, early := l.tick(at - 1); early != Nothing {
			t.Errorf("action %d before %v", early, at)
		}
		var a Action
		if l, a = l.tick(at); a == Nothing {
			t.Errorf("nothing to do at %v", at)
		}
	}
}

// A pod that is suspended just after its lease ran out still waits for its cluster afterwards.
func TestSuspendedWithoutLease(t *testing.T) {
	l, a := newState(0, time.Second, Orphan).tick(time.Second)
	now := time.Hour + time.Second
	for gap := time.Hour; a != End; gap = tickEvery {
		l, a = l.excuse(gap).tick(now)
		now += tickEvery
	}
	if waited := now - time.Hour; waited < Orphan || waited > Orphan+time.Minute {
		t.Errorf("it ended %v after it was resumed", waited)
	}
}

package idle

import (
	"context"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/lampause/lampause/test/faketime"
)

func TestNoLull(t *testing.T) {
	for _, l := range []*Lull{nil, {}} {
		l.Keep()
		l.Outlast(t.Context())
		if l.Rest(t.Context()) {
			t.Error("rested")
		}
	}
}

func TestWhoWakesWhen(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		var l Lull
		var rested, outlasted atomic.Bool
		l.Set(true)
		go func() { rested.Store(l.Rest(t.Context())) }()
		go func() { l.Outlast(t.Context()); outlasted.Store(true) }()
		want := func(when string, r, o bool) {
			t.Helper()
			if synctest.Wait(); rested.Load() != r || outlasted.Load() != o {
				t.Errorf("%s: rested %v, outlasted %v", when, rested.Load(), outlasted.Load())
			}
		}
		want("in a lull", false, false)
		l.Keep()
		want("it goes on", true, false)
		l.Set(false)
		want("it is over", true, true)

		l.Set(true)
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		l.Outlast(ctx)
	})
}

// TestTurn: only changes are told.
func TestTurn(t *testing.T) {
	var told []bool
	l := Lull{Turn: func(on bool) { told = append(told, on) }}
	for _, on := range []bool{false, true, true, false, false, true} {
		l.Set(on)
		l.Keep()
	}
	if want := []bool{true, false, true}; !slices.Equal(told, want) {
		t.Errorf("told %v, want %v", told, want)
	}
}

func TestAge(t *testing.T) {
	var l Lull
	for i, step := range []struct {
		on  bool
		age int
	}{{false, 0}, {true, 1}, {true, 2}, {false, 0}, {true, 1}} {
		if l.Set(step.on); l.Age() != step.age {
			t.Errorf("step %d: age %d, want %d", i, l.Age(), step.age)
		}
	}
}

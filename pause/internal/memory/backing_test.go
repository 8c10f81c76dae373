package memory

import (
	"strings"
	"testing"
	"time"
)

// TestDecide goes through the rules of the choice.
func TestDecide(t *testing.T) {
	const mb = 1 << 20
	usual := outlook{changed: 125 * mb, present: 125 * mb, room: 1 << 40, copyRate: 4 << 30, forkRate: 30 << 30}
	with := func(f func(*outlook)) outlook { o := usual; f(&o); return o }
	large := func(f func(*outlook)) outlook {
		return with(func(o *outlook) { o.changed, o.present = 2500*mb, 2500*mb; f(o) })
	}
	for _, c := range []struct {
		name string
		mode string
		o    outlook
		fork bool
		word string
	}{
		{"much", "auto", usual, true, "125 MB changed"},
		{"zero value", "", usual, true, "125 MB changed"},
		{"little", "auto", with(func(o *outlook) { o.changed = 12 * mb }), false, "12 MB changed"},
		{"little, asked for", backingFork, with(func(o *outlook) { o.changed = 12 * mb }), true, "configured"},
		{"much, not asked for", backingCopy, usual, false, "configured"},
		{"huge process", "auto", with(func(o *outlook) { o.present = 10 << 30 }), false, "takes as long"},
		{"no room", "auto", with(func(o *outlook) { o.room = 100 * mb }), false, "budget has 100 MB"},
		{"no room, asked for", backingFork, with(func(o *outlook) { o.room = 100 * mb }), false, "budget"},
		{"to disk", backingDisk, with(func(o *outlook) { o.changed = 12 * mb }), true, "configured"},
		{"no room, to disk", backingDisk, with(func(o *outlook) { o.room = 100 * mb }), false, "budget"},
		{"reaper", backingFork, with(func(o *outlook) { o.reaper = true }), false, "orphans"},
		{"dear", "auto", with(func(o *outlook) { o.after, o.since = 130*time.Millisecond, 2*time.Second }), false, "130 of the 2000 ms"},
		{"dear, and rare", "auto", with(func(o *outlook) { o.after, o.since = 900*time.Millisecond, 100*time.Second }), false, "900 of the 100000 ms"},
		{"dear but rare", "auto", with(func(o *outlook) { o.after, o.since = 130*time.Millisecond, 30*time.Second }), true, "125 MB"},
		{"dear, but large", "auto", large(func(o *outlook) { o.after, o.since = 3*time.Second, 10*time.Second }), true, "2500 MB changed"},
		{"large, little room", "auto", large(func(o *outlook) { o.room = 1000 * mb }), true, "memory is short"},
		{"large, no room", "auto", large(func(o *outlook) { o.room = 100 * mb }), false, "budget"},
		{"large, little room, to disk", backingDisk, large(func(o *outlook) { o.room = 1000 * mb }), false, "budget"},
		{"slow machine", "auto", with(func(o *outlook) { o.changed, o.copyRate = 12*mb, 1<<29 }), true, "12 MB"},
	} {
		got := decide(c.mode, c.o)
		if got.fork != c.fork || !strings.Contains(got.reason, c.word) {
			t.Errorf("%s: %+v, want fork %v because %q", c.name, got, c.fork, c.word)
		}
	}
}

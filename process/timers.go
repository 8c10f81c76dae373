package process

import (
	"fmt"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
)

// intervalTimers arms the timers of setitimer(2) with what was left of their time.
func intervalTimers(have, want *image.Process) []change {
	var list []change
	for i, t := range want.ITimers {
		if t == (image.ITimer{}) && t == have.ITimers[i] {
			continue
		}
		if t.ValueUS == 0 {
			// The timer has fired, and is rearmed when its pending signal is taken; for that the
			// interval must be in place.
			t.ValueUS = t.IntervalUS
		}
		c := ask(0, fmt.Sprintf("interval timer %d", i), unix.SYS_SETITIMER, num(i), words(
			uint64(t.IntervalUS/1e6), uint64(t.IntervalUS%1e6), uint64(t.ValueUS/1e6), uint64(t.ValueUS%1e6)), num(0))
		c.moving = t.ValueUS != 0
		list = append(list, c)
	}
	return list
}

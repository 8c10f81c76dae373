package fdkind

import (
	"errors"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel/procfs"
)

var timerfdKind = Kind{
	Name: image.FDTimerfd, Link: "anon_inode:[timerfd]",
	Capture: captureTimerfd,
	Reusable: func(_ *Inventory, want *image.Description, o *Descriptor) bool {
		return want.Timer.Clock == o.Info.TimerClock
	},
	Create: func(_ *Restorer, d *image.Description) (int, error) {
		return unix.TimerfdCreate(d.Timer.Clock, unix.TFD_CLOEXEC)
	},
	Reset: resetTimerfd,
	Verify: func(c *Comparison) {
		c.Equal("clock", c.Now.TimerClock, c.Want.Timer.Clock)
		c.Equal("interval in ns", c.Now.TimerIntvlNS, c.Want.Timer.IntervalNS)
	},
}

// captureTimerfd records the time left. A timer that is just expiring shows neither time nor ticks
// until its interrupt arrives, as if it were not set, so such a timer is read a second time.
func captureTimerfd(_ *Inventory, d *Description, o *Descriptor) (err error) {
	i := o.Info
	if i.TimerValueNS == 0 && i.TimerTicks == 0 {
		if i, err = procfs.ReadFDInfo(o.P.PID, o.Num); err != nil {
			return err
		}
	}
	d.Timer = &image.TimerState{
		Clock: i.TimerClock, Flags: i.TimerFlags, Ticks: i.TimerTicks,
		ValueNS: i.TimerValueNS, IntervalNS: i.TimerIntvlNS,
	}
	return nil
}

// resetTimerfd arms the timer with its remaining time, and restores the unread ticks. If the
// kernel cannot set ticks, a timer that had expired expires again at once.
func resetTimerfd(x *Restorer, d *image.Description, fd int) error {
	t := d.Timer
	set := func(value int64) error {
		spec := unix.ItimerSpec{Interval: unix.NsecToTimespec(t.IntervalNS), Value: unix.NsecToTimespec(value)}
		return unix.TimerfdSettime(fd, 0, &spec, nil)
	}
	value := t.ValueNS
	if t.IntervalNS != 0 { // an expired timer resumes when it is read
		value = max(1, value)
	}
	if err := set(value); err != nil || t.Ticks == 0 {
		return err
	}
	err := x.Sys.SetTicks(fd, t.Ticks)
	if errors.Is(err, unix.ENOTTY) {
		err = set(1)
	}
	return err
}

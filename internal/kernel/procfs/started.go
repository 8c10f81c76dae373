package procfs

import (
	"time"

	"golang.org/x/sys/unix"
)

// Started returns when a process started, rounded down to a clock tick; the zero time with an error.
func Started(pid int) (time.Time, error) {
	const tick = time.Second / 100 // USER_HZ
	st, err := ReadStat(pid)
	if err != nil {
		return time.Time{}, err
	}
	now, uptime := time.Now(), unix.Timespec{}
	if err := unix.ClockGettime(unix.CLOCK_BOOTTIME, &uptime); err != nil {
		return time.Time{}, err
	}
	return now.Add(time.Duration(st.StartTicks)*tick - time.Duration(uptime.Nano())), nil
}

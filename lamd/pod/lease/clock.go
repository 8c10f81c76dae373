package lease

import (
	"fmt"
	"os"
	"time"

	"golang.org/x/sys/unix"
)

// Now reads CLOCK_BOOTTIME (clock_gettime(2)), which goes on while the
// machine sleeps.
func Now() time.Duration {
	var ts unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_BOOTTIME, &ts); err != nil {
		return 0 // not possible: the clock exists since Linux 2.6.39
	}
	return time.Duration(ts.Nano())
}

// timer uses CLOCK_BOOTTIME too, so it fires at once when the machine wakes up late. Go's timers
// pause while the machine sleeps, and would let ranks run on without a lease.
type timer struct {
	c    chan struct{} // capacity 1: it fired
	file *os.File      // a timerfd
	done chan struct{} // closed when the reader of the file has ended
}

// newTimer returns a timer that is not set. The caller closes it.
func newTimer() (*timer, error) {
	file, err := newTimerFile()
	if err != nil {
		return nil, err
	}
	t := &timer{c: make(chan struct{}, 1), file: file, done: make(chan struct{})}
	go t.run()
	return t, nil
}

func newTimerFile() (*os.File, error) {
	fd, err := unix.TimerfdCreate(unix.CLOCK_BOOTTIME, unix.TFD_CLOEXEC|unix.TFD_NONBLOCK)
	if err != nil {
		return nil, fmt.Errorf("timerfd: %w", err)
	}
	return os.NewFile(uintptr(fd), "timerfd"), nil
}

// run forwards the expirations of the timerfd until it is closed.
func (t *timer) run() {
	defer close(t.done)
	for buf := make([]byte, 8); ; {
		if _, err := t.file.Read(buf); err != nil {
			return
		}
		select {
		case t.c <- struct{}{}:
		default: // fired already
		}
	}
}

// set has the timer fire once, after d.
func (t *timer) set(d time.Duration) error { return setTimerFile(t.file, Now()+d) }

// setTimerFile sets a timerfd to fire once, when Now reaches at.
func setTimerFile(file *os.File, at time.Duration) error {
	spec := unix.ItimerSpec{Value: unix.NsecToTimespec(at.Nanoseconds())}
	var err error
	raw, cerr := file.SyscallConn() // Fd would make it block
	if cerr == nil {
		cerr = raw.Control(func(fd uintptr) { err = unix.TimerfdSettime(int(fd), unix.TFD_TIMER_ABSTIME, &spec, nil) })
	}
	if cerr != nil {
		err = cerr
	}
	if err != nil {
		return fmt.Errorf("set timerfd: %w", err)
	}
	return nil
}

func (t *timer) close() {
	_ = t.file.Close() // a timer has nothing to lose
	<-t.done
}

package pid1

import (
	"errors"
	"fmt"
	"os"

	"golang.org/x/sys/unix"
)

// alarm is init's side of Client.StopAt.
type alarm struct {
	fd    int
	rings chan struct{}
}

// watch begins to wait for the timer among fds, which stay the caller's.
func (a *alarm) watch(fds []int) (err error) {
	if len(fds) != 1 {
		return errors.New("alarm without a timer")
	}
	if a.fd, err = unix.FcntlInt(uintptr(fds[0]), unix.F_DUPFD_CLOEXEC, 0); err != nil {
		return fmt.Errorf("alarm: %w", err)
	}
	file := os.NewFile(uintptr(a.fd), "alarm")
	go func() { // ends with the process
		for count := make([]byte, 8); ; a.rings <- struct{}{} {
			if _, err := file.Read(count); err != nil {
				return
			}
		}
	}()
	return nil
}

// stopAll stops all processes, unless the timer was rearmed since it expired.
func (a *alarm) stopAll(s *stopper) error {
	var left unix.ItimerSpec
	if err := unix.TimerfdGettime(a.fd, &left); err != nil {
		return fmt.Errorf("alarm: %w", err)
	}
	if left.Value.Nano() > 0 {
		return nil
	}
	return s.stop()
}

package pid1

import (
	"errors"
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

// lingerAfterClient stops all processes as soon as the Client is gone, whatever the main loop is waiting for, and kills them
// after a time. Until then their connections stay open. The returned function does the same, or waits for it.
func lingerAfterClient(sock int, linger time.Duration) func() {
	end := sync.OnceFunc(func() {
		if signalAll(unix.SIGSTOP) == nil {
			time.Sleep(linger)
		}
		_ = signalAll(unix.SIGKILL) // else the end of init does it
	})
	go func() { // ends with the process
		hangUp := []unix.PollFd{{Fd: int32(sock)}} //nolint:gosec // a descriptor
		for err := error(unix.EINTR); errors.Is(err, unix.EINTR); {
			if _, err = unix.Poll(hangUp, -1); err == nil {
				end()
			}
		}
	}()
	// If init ends first, as by SIGTERM, the Client must learn of it before the time has passed.
	return func() {
		_ = unix.Shutdown(sock, unix.SHUT_RDWR) // it is a socket
		end()
	}
}

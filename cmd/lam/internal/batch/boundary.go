package batch

import (
	"context"
	"crypto/sha256"
	"fmt"
	"time"

	"golang.org/x/sys/unix"
)

// boundarySocket names the abstract socket on which the carrier of a Script hears that a step begins.
func boundarySocket(dir string) string {
	return fmt.Sprintf("lampause-steps-%x", sha256.Sum256([]byte(dir)))
}

// AnnounceStep tells the carrier of the Script in dir that a step begins. It is only a hint, and does not leave
// a pod: a cluster checkpoints often enough.
func AnnounceStep(dir string) {
	if fd, err := unix.Socket(unix.AF_UNIX, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0); err == nil {
		_ = unix.Sendto(fd, []byte{0}, unix.MSG_DONTWAIT, &unix.SockaddrUnix{Name: "@" + boundarySocket(dir)})
		unix.Close(fd)
	}
}

// saveAtBoundary begins an extra checkpoint, unless another is near. Between steps a script is small, so this
// one changes neither the schedule nor the estimate of how long the last one takes.
func (c *carrier) saveAtBoundary(ctx context.Context, now *saving) {
	gap := max(firstAfter, most*c.took)
	if next, _ := c.next(); now.done != nil || min(next, time.Since(c.began), time.Since(c.boundary)) < gap {
		return
	}
	c.boundary = time.Now()
	c.beginSave(ctx, now, saved{extra: true})
}

package script

import (
	"crypto/sha256"
	"fmt"
	"os"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/process/wishes"
)

// boundarySocket names the abstract socket on which the carrier of a Script hears that a step begins.
func boundarySocket(dir string) string {
	return fmt.Sprintf("lampause-steps-%x", sha256.Sum256([]byte(dir)))
}

// announceStep tells the carrier of the Script in dir that a step begins. It is only a hint, and does not leave
// a pod: a cluster checkpoints often enough.
func announceStep(dir string) {
	if fd, err := unix.Socket(unix.AF_UNIX, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0); err == nil {
		_ = unix.Sendto(fd, []byte{0}, unix.MSG_DONTWAIT, &unix.SockaddrUnix{Name: "@" + boundarySocket(dir)})
		unix.Close(fd)
	}
}

// Boundaries implements carry.Script. It listens until the process ends.
func (s *Script) Boundaries() <-chan struct{} {
	requests, _ := wishes.Hear(boundarySocket(s.dir), os.Getuid()) // periodic checkpoints suffice
	return requests.Come()
}

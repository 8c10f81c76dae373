package streams

import (
	"fmt"
	"os"

	"golang.org/x/sys/unix"
)

// Stdio are the standard streams of a program.
type Stdio [3]*os.File

// Again returns duplicates of the descriptors.
func (s Stdio) Again() (own Stdio, err error) {
	for i, f := range s {
		fd, err := unix.FcntlInt(f.Fd(), unix.F_DUPFD_CLOEXEC, 0)
		if err != nil {
			return own, fmt.Errorf("standard streams: %w", err)
		}
		own[i] = os.NewFile(uintptr(fd), f.Name()) //nolint:gosec // a descriptor
	}
	return own, nil
}

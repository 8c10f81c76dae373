package sandbox

import (
	"errors"
	"fmt"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/engine/pid1"
)

// limitCapabilities leaves CAP_CHECKPOINT_RESTORE as the only capability that a child can have, even
// as uid 0 of R: execve gives root the bounding set (capabilities(7)). The calling thread keeps its
// own capabilities; the caller is locked to that thread, and forks all children on it.
func limitCapabilities() error {
	for c := uintptr(0); c <= 63; c++ {
		if c == unix.CAP_CHECKPOINT_RESTORE {
			continue
		}
		err := unix.Prctl(unix.PR_CAPBSET_DROP, c, 0, 0, 0)
		if errors.Is(err, unix.EINVAL) { // beyond the last capability
			break
		}
		if err != nil {
			return fmt.Errorf("drop capability %d: %w", c, err)
		}
	}
	_, err := pid1.WithholdCapabilities() // an execve gives root the inheritable set, beside the bounding set
	return err
}

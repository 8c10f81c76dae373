package wishes

import (
	"errors"
	"io/fs"
	"os"
	"strings"

	"github.com/lampause/lampause/internal/kernel/procfs"
)

// Reachable reports whether a process has the descriptor through which it is notified of
// checkpoints. Programs may close it, as daemons do with all their descriptors.
//
// Expected errors: those of reading /proc, also when the process has ended.
func Reachable(pid int) (bool, error) {
	fds, err := procfs.FDs(pid)
	if err != nil {
		return false, err
	}
	for _, fd := range fds {
		link, err := os.Readlink(procfs.FDPath(pid, fd))
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return false, err
		}
		if strings.HasPrefix(link, mappedPath) {
			return true, nil
		}
	}
	return false, nil
}

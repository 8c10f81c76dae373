package shell

import (
	"crypto/sha256"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"github.com/lampause/lampause/internal/kernel/procfs"
)

// Places names where each shell above the command stands in its script, and what it calls from there. A shell reads
// a loop whole before it runs it, so the calls of one loop share a place.
func (s Script) Places() (places []string) {
	called := arguments(s.Command)
	for _, pid := range slices.Backward(s.programs) {
		if at, ok := findScriptOffset(pid); ok {
			places = append(places, fmt.Sprintf("%s:%d:%.8x", nameOf(pid), at, sha256.Sum256(fmt.Appendf(nil, "%q", called))))
		}
		called = append(called, arguments(pid)...)
	}
	return places
}

// findScriptOffset returns how far a shell has read the file that its command line names.
func findScriptOffset(pid int) (int64, bool) {
	if !isShell(pid) {
		return 0, false
	}
	args := arguments(pid)
	fds, _ := procfs.FDs(pid) // it may have ended
	for _, fd := range fds {
		path, _ := os.Readlink(procfs.FDPath(pid, fd))
		named := slices.ContainsFunc(args, func(arg string) bool { return filepath.Base(arg) == filepath.Base(path) })
		if info, err := procfs.ReadFDInfo(pid, fd); err == nil && named && fd > 2 {
			return info.Pos, true
		}
	}
	return 0, false
}

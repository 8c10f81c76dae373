package witness

import (
	"path"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/files/mask"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/journal/internal/call"
)

// spareMask lets a call that would remove a mask, or change its attributes, succeed without an effect: the
// script means its own files. It reports whether it has answered.
func spareMask(r *request) bool {
	if len(r.w.Masked) == 0 || r.err != nil || len(r.names) != 1 || !removesDir(r.Call) && r.op != call.Permissions && r.op != call.Times {
		return false
	}
	at := r.names[0]
	if at.Name == "" || !slices.ContainsFunc(r.w.Masked, func(dir string) bool { return path.Base(dir) == path.Base(at.Name) }) {
		return false
	}
	if fd, err := r.Thread.OpenPath(r.located(at).Dir, at.Name, unix.O_NOFOLLOW); err != nil || !mask.Is(procfs.OwnFD(fd)) {
		return false
	}
	r.Return(0, 0)
	return true
}

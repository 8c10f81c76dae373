package stat

import (
	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/intercept"
	"github.com/lampause/lampause/internal/files/unmapped"
	"github.com/lampause/lampause/internal/kernel/procfs"
)

// correctOwner replaces the ids of a file that the namespace does not map, and reports whether there were any. A container that
// numbers users otherwise is left alone.
func (h *Handler) correctOwner(t *intercept.Thread, fd int, st *unix.Statx_t) bool {
	if st.Uid != unmapped.Overflow && st.Gid != unmapped.Overflow || !t.IsPlain() && !t.HasOurIDs() {
		return false
	}
	v := unmapped.Version{Dev: unix.Mkdev(st.Dev_major, st.Dev_minor), Ino: st.Ino, Ctime: timespec(st.Ctime)}
	st.Uid, st.Gid = h.owners.Of(v, procfs.OwnFD(fd), st.Uid, st.Gid)
	return true
}

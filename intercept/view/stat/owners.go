package stat

import (
	"math/rand/v2"
	"os"
	"path"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/intercept"
	"github.com/lampause/lampause/internal/files/unmapped"
	"github.com/lampause/lampause/internal/kernel/arch"
	"github.com/lampause/lampause/internal/kernel/procfs"
)

// Programs such as cp -a, rsync and tar need the real owners from stat(2), but that call is too frequent to be announced
// for all. A filter cannot tell programs apart; it does see the address of the call. So when the dynamic linker maps the
// C library of such a program, the handler chooses an address in ownersRange, and stat is announced only from there.
// That lasts until the next execve, through forks and checkpoints, and nobody has to remember it.

// ownersRange is the upper half of those addresses. The kernel puts nothing there by itself, and sanitizers allow it.
// Checkpoints contain it, so it must not change.
const ownersRange = 0x5520

// mapsLibrary announces the first mapping of libraries that are about as large as glibc.
func mapsLibrary() intercept.Rule {
	return intercept.On(unix.SYS_MMAP, intercept.Is(3, unix.MAP_PRIVATE|unix.MAP_DENYWRITE), intercept.Is(0, 0),
		intercept.AtLeast(1, 1<<20), intercept.AtMost(1, 6<<20))
}

func ownerRules() (all []intercept.Rule) {
	for _, nr := range statCalls() {
		all = append(all, intercept.On(nr, intercept.From(ownersRange)))
	}
	return append(all, mapsLibrary())
}

// placeLibrary answers a call of mapsLibrary. It returns false for other calls.
func (h *Handler) placeLibrary(c *intercept.Call) bool {
	if c.NR != unix.SYS_MMAP || !mapsLibrary().Holds(c.Args) {
		return false
	}
	tid := c.Thread.ID
	file, _ := os.Readlink(procfs.FDPath(tid, c.Int(4))) // then the call fails
	isLibc := strings.HasPrefix(path.Base(file), "libc.so") || strings.HasPrefix(path.Base(file), "libc-2.")
	hint := ownersRange<<32 + (1+rand.Uint64N(1<<19))*arch.PageSize //nolint:gosec // as random as the range allows
	if isLibc && h.programs.UsesOwners(tid) && c.Thread.HasOurIDs() {
		c.Amend(0, hint)
	} else {
		c.Continue()
	}
	return true
}

// SeesOwners reports whether a caller gets the real ids from stat(2).
func SeesOwners(c *intercept.Call) bool { return c.PC>>32 == ownersRange }

// correctOwner replaces the ids of a file that the namespace does not map, and reports whether there were any.
func (h *Handler) correctOwner(fd int, st *unix.Statx_t) bool {
	if st.Uid != unmapped.Overflow && st.Gid != unmapped.Overflow {
		return false
	}
	v := unmapped.Version{Dev: unix.Mkdev(st.Dev_major, st.Dev_minor), Ino: st.Ino, Ctime: timespec(st.Ctime)}
	st.Uid, st.Gid = h.owners.Of(v, procfs.OwnFD(fd), st.Uid, st.Gid)
	return true
}

package witness

import (
	"cmp"
	"encoding/binary"
	"math/rand/v2"
	"os"
	"path"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel/arch"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/internal/unmapped"
)

// Programs such as cp -a, rsync and tar need the real owners from stat(2), but that call is too frequent to be announced
// for all. A filter cannot tell programs apart; it does see the address of the call. So when the dynamic linker maps the
// C library of such a program, the witness chooses an address in ownersRange, and stat is announced only from there.
// That lasts until the next execve, through forks and checkpoints, and nobody has to remember it.

// ownersRange is the upper half of those addresses. The kernel puts nothing there by itself, and sanitizers allow it.
// Checkpoints contain it, so it must not change.
const ownersRange = 0x5520

// mapsLibrary announces the first mapping of libraries that are about as large as glibc.
func mapsLibrary() rule {
	return rule{unix.SYS_MMAP, []test{
		{3, unix.BPF_JEQ, unix.MAP_PRIVATE | unix.MAP_DENYWRITE, true},
		{0, unix.BPF_JEQ, 0, true},
		{1, unix.BPF_JGE, 1 << 20, true},
		{1, unix.BPF_JGT, 6 << 20, false},
	}}
}

// ownerRules are for users with a second group. Without one, no copy can have another group than the job's.
func ownerRules() (all []rule) {
	for _, nr := range []uint32{unix.SYS_NEWFSTATAT, unix.SYS_FSTAT, unix.SYS_STATX, arch.SysStat, arch.SysLstat} {
		all = append(all, rule{nr, []test{{callerRange, unix.BPF_JEQ, ownersRange, true}}})
	}
	return append(all, mapsLibrary())
}

// placeLibrary answers a call of mapsLibrary. It returns false for other calls.
func placeLibrary(r *request) bool {
	if r.NR != unix.SYS_MMAP || !mapsLibrary().holds(r.Args) {
		return false
	}
	tid := int(r.TID)
	file, _ := os.Readlink(procfs.FDPath(tid, r.arg(4))) // then the call fails
	isLibc := strings.HasPrefix(path.Base(file), "libc.so") || strings.HasPrefix(path.Base(file), "libc-2.")
	hint := ownersRange<<32 + (1+rand.Uint64N(1<<19))*arch.PageSize //nolint:gosec // as random as the range allows
	if !isLibc || !r.programs.UsesOwners(tid) || !hasOurIDs(r) || !r.tracer.Amend(r.calls, &r.Announced, 0, hint) {
		r.say(r.calls.GoOn(r.ID))
	}
	return true
}

// seesOwners reports whether the caller gets the real ids from stat(2).
func (c idCall) seesOwners() bool { return c.PC>>32 == ownersRange }

func (c idCall) stat() (int, error) {
	fd, err := c.target()
	var st unix.Stat_t
	if err != nil || unix.Fstat(fd, &st) != nil {
		return 0, errHarmless
	}
	return 0, c.showOwner(fd, unmapped.Version{Dev: st.Dev, Ino: st.Ino, Ctime: st.Ctim}, &st, &st.Uid, &st.Gid)
}

func (c idCall) statx() (int, error) {
	fd, err := c.target()
	flags := c.arg(c.flags)
	var st unix.Statx_t
	if err != nil || unix.Statx(fd, "", flags|unix.AT_EMPTY_PATH, c.arg(3)|unix.STATX_INO|unix.STATX_CTIME|unix.STATX_UID|unix.STATX_GID, &st) != nil ||
		st.Attributes&unix.STATX_ATTR_AUTOMOUNT != 0 && flags&unix.AT_NO_AUTOMOUNT == 0 {
		return 0, errHarmless
	}
	ctime := unix.Timespec{Sec: st.Ctime.Sec, Nsec: int64(st.Ctime.Nsec)}
	return 0, c.showOwner(fd, unmapped.Version{Dev: unix.Mkdev(st.Dev_major, st.Dev_minor), Ino: st.Ino, Ctime: ctime}, &st, &st.Uid, &st.Gid)
}

// showOwner gives the caller the status of a file, after correcting its two fields uid and gid.
func (c idCall) showOwner(fd int, v unmapped.Version, status any, uid, gid *uint32) error {
	if *uid != unmapped.Overflow && *gid != unmapped.Overflow {
		return errHarmless
	}
	*uid, *gid = c.owners.Of(v, procfs.OwnFD(fd), *uid, *gid)
	data, err := binary.Append(nil, binary.NativeEndian, status)
	if err := cmp.Or(err, c.commit()); err != nil {
		return err
	}
	return c.write(c.Args[c.first], data)
}

package stat

import (
	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/intercept"
	"github.com/lampause/lampause/internal/files/fileid"
	"github.com/lampause/lampause/internal/kernel"
)

// widenMask adds the fields that the corrections need to those that statx(2) asks for. The length and the modification time
// may cost requests to further servers.
func widenMask(mask int) int {
	if mask&unix.STATX_CTIME != 0 {
		mask |= unix.STATX_MTIME
	}
	return mask | unix.STATX_INO | unix.STATX_TYPE | unix.STATX_CTIME
}

// correctIdentity translates a status by a table, and reports whether that has changed it.
func correctIdentity(t *fileid.Table, st *unix.Statx_t) bool {
	actual := fileid.Status{
		ID:    fileid.ID{Dev: unix.Mkdev(st.Dev_major, st.Dev_minor), Ino: st.Ino},
		Ctime: unix.TimespecToNsec(timespec(st.Ctime)), Mtime: unix.TimespecToNsec(timespec(st.Mtime)),
	}
	shown := actual
	shown.Dev = t.Apart().Qualify(actual.Dev, st.Mnt_id)
	shown = t.Show(shown)
	st.Dev_major, st.Dev_minor, st.Ino = unix.Major(shown.Dev), unix.Minor(shown.Dev), shown.Ino
	if shown.Ctime != actual.Ctime {
		ctime := unix.NsecToTimespec(shown.Ctime)
		st.Ctime.Sec, st.Ctime.Nsec = ctime.Sec, uint32(ctime.Nsec)
	}
	return shown != actual
}

func timespec(t unix.StatxTimestamp) unix.Timespec {
	return unix.Timespec{Sec: t.Sec, Nsec: int64(t.Nsec)}
}

// writeStatus gives the caller a status, in the form of its call.
func writeStatus(c *intercept.Call, at uint64, st *unix.Statx_t) error {
	if c.NR == unix.SYS_STATX {
		return c.Write(at, kernel.StatusBytes(new(*st))) // the copy keeps st off the heap
	}
	return c.Write(at, kernel.StatusBytes(&unix.Stat_t{
		Dev: unix.Mkdev(st.Dev_major, st.Dev_minor), Ino: st.Ino, Nlink: uint64(st.Nlink), Mode: uint32(st.Mode), Uid: st.Uid, Gid: st.Gid,
		Rdev: unix.Mkdev(st.Rdev_major, st.Rdev_minor), Size: int64(st.Size), Blksize: int64(st.Blksize), Blocks: int64(st.Blocks),
		Atim: timespec(st.Atime), Mtim: timespec(st.Mtime), Ctim: timespec(st.Ctime),
	}))
}

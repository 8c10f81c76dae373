package journal

import (
	"os"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/internal/unmapped"
)

// putInstead keeps a file that is about to be emptied, and replaces it with an empty file that programs cannot
// tell from it, because copying a large file would take long. If that is not possible it changes nothing and
// returns false. Whether a program on another node has the file open cannot be known.
func (e *epoch) putInstead(s *spot) bool {
	f := s.file
	const special = unix.STATX_ATTR_COMPRESSED | unix.STATX_ATTR_IMMUTABLE | unix.STATX_ATTR_APPEND |
		unix.STATX_ATTR_NODUMP | unix.STATX_ATTR_ENCRYPTED | unix.STATX_ATTR_VERITY
	if e.v.store.remote || !f.last() || f.st.Attributes&special != 0 {
		return false
	}
	old, err := os.Open(in(s.dir.fd, s.name))
	if err != nil {
		return false
	}
	defer func() { _ = old.Close() }()
	// The kernel gives this lease only when nobody else has the file open.
	if _, err := unix.FcntlInt(old.Fd(), unix.F_SETLEASE, unix.F_WRLCK); err != nil {
		return false
	}
	defer func() { _, _ = unix.FcntlInt(old.Fd(), unix.F_SETLEASE, unix.F_UNLCK) }()
	e.commit(s)
	d, tmp := e.v.store.disk, record(copying, f.id+".new")
	if e.makeLike(tmp, s, f) != nil || d.link(s.dir.fd, s.name, e.store.dir.fd, record(files, f.id)) != nil {
		_ = d.unlink(e.store.dir.fd, tmp)
		return false
	}
	var dir unix.Stat_t
	if unix.Fstatat(s.dir.fd, "", &dir, unix.AT_EMPTY_PATH) != nil || d.rename(e.store.dir.fd, tmp, s.dir.fd, s.name, 0) != nil {
		_ = d.unlink(e.store.dir.fd, tmp)
		_ = d.unlink(e.store.dir.fd, record(files, f.id))
		return false
	}
	e.v.store.space.added.add(f.takes(), 1)
	// Truncation leaves the directory's mtime alone. Only the owner can set it back.
	_ = unix.UtimesNanoAt(unix.AT_FDCWD, procfs.OwnFD(s.dir.fd), []unix.Timespec{{Nsec: unix.UTIME_OMIT}, dir.Mtim}, 0)
	return true
}

// makeLike makes an empty file with the owner, mode and extended attributes of another.
func (e *epoch) makeLike(name string, s *spot, f file) error {
	d := e.v.store.disk
	_ = d.unlink(e.store.dir.fd, name)
	file, err := d.create(e.store.dir.fd, name, unix.O_EXCL)
	if err != nil {
		return err
	}
	defer func() { _ = file.Close() }()
	uid, gid := unmapped.Owner(in(s.dir.fd, s.name), f.st.Uid, f.st.Gid)
	if err := unmapped.Chown(procfs.OwnFD(int(file.Fd())), int(uid), int(gid)); err != nil {
		return err
	}
	x, err := readXattrs(in(s.dir.fd, s.name))
	if err != nil {
		return err
	}
	if err := setXattrs(procfs.OwnFD(int(file.Fd())), x); err != nil {
		return err
	}
	return unix.Fchmod(int(file.Fd()), uint32(f.st.Mode)&0o7777)
}

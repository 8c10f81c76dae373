package record

import (
	"os"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/files/unmapped"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/journal/internal/store"
	"github.com/lampause/lampause/journal/internal/vfs"
)

// putInstead keeps a file that is about to be emptied, and replaces it with an empty file that programs cannot
// tell from it, because copying a large file would take long. If that is not possible it changes nothing and
// returns false. Whether a program on another node has the file open cannot be known.
func (e *Epoch) putInstead(s *spot) bool {
	f := s.File
	const special = unix.STATX_ATTR_COMPRESSED | unix.STATX_ATTR_IMMUTABLE | unix.STATX_ATTR_APPEND |
		unix.STATX_ATTR_NODUMP | unix.STATX_ATTR_ENCRYPTED | unix.STATX_ATTR_VERITY
	if e.v.Store.Remote || !f.Last() || f.Stat.Attributes&special != 0 || e.v.Store.Neighbours.Hold(f.ID) {
		return false
	}
	old, err := os.Open(vfs.PathIn(s.Dir.FD, s.Name))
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
	d, tmp := e.v.Store.Disk, store.Record(store.Copying, f.ID+".new")
	if e.makeLike(tmp, s, f) != nil || d.Link(s.Dir.FD, s.Name, e.Store.Dir.FD, store.Record(store.Files, f.ID)) != nil {
		_ = d.Unlink(e.Store.Dir.FD, tmp)
		return false
	}
	var dir unix.Stat_t
	if unix.Fstatat(s.Dir.FD, "", &dir, unix.AT_EMPTY_PATH) != nil || d.Rename(e.Store.Dir.FD, tmp, s.Dir.FD, s.Name, 0) != nil {
		_ = d.Unlink(e.Store.Dir.FD, tmp)
		_ = d.Unlink(e.Store.Dir.FD, store.Record(store.Files, f.ID))
		return false
	}
	e.v.Store.Space.Added.Add(f.Takes(), 1)
	// Truncation leaves the directory's mtime alone. Only the owner can set it back.
	_ = unix.UtimesNanoAt(unix.AT_FDCWD, procfs.OwnFD(s.Dir.FD), []unix.Timespec{{Nsec: unix.UTIME_OMIT}, dir.Mtim}, 0)
	return true
}

// makeLike makes an empty file with the owner, mode and extended attributes of another.
func (e *Epoch) makeLike(name string, s *spot, f vfs.File) error {
	d := e.v.Store.Disk
	_ = d.Unlink(e.Store.Dir.FD, name)
	file, err := d.Create(e.Store.Dir.FD, name, unix.O_EXCL)
	if err != nil {
		return err
	}
	defer func() { _ = file.Close() }()
	uid, gid := unmapped.Owner(vfs.PathIn(s.Dir.FD, s.Name), f.Stat.Uid, f.Stat.Gid)
	if err := unmapped.Chown(procfs.OwnFD(int(file.Fd())), int(uid), int(gid)); err != nil {
		return err
	}
	x, err := vfs.ReadXattrs(vfs.PathIn(s.Dir.FD, s.Name))
	if err != nil {
		return err
	}
	if err := vfs.SetXattrs(procfs.OwnFD(int(file.Fd())), x); err != nil {
		return err
	}
	return unix.Fchmod(int(file.Fd()), uint32(f.Stat.Mode)&0o7777)
}

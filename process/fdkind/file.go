package fdkind

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel/filesys"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/job"
)

var fileKind = Kind{
	Name:    image.FDFile,
	Survey:  func(t *Inventory) error { return errors.Join(checkDirs(t), checkProcFiles(t)) },
	Match:   func(_ *Inventory, o *Descriptor) (bool, error) { return isFile(o), nil },
	Capture: captureNamed, Object: fileObject, CheckRollback: checkFiles, Reusable: sameFile,
	Named: func(d *image.Description) bool { return !d.File.Deleted },
	Paths: ownPath,
	Late:  ofProcess, Create: openOrShareFile, Reset: resetFile, Verify: verifyOffset,
	Placeholder: func(d *image.Description) (*image.MappedFile, uint32) {
		d.Flags &^= unix.O_DIRECT // tmpfs refuses it before Linux 6.6
		if d.Object != 0 {
			return nil, 0
		}
		return &d.File.MappedFile, d.File.Mode & unix.S_IFMT
	},
}

func isFile(o *Descriptor) bool {
	return o.Format() == unix.S_IFREG || o.Format() == unix.S_IFDIR || o.Format() == unix.S_IFLNK // a link by O_PATH
}

// Writable reports whether the description is a regular file, with a name, that is open for writing.
func (d *Description) Writable() bool {
	o := d.Holders[0]
	return d.Kind == image.FDFile && d.Flags&unix.O_PATH == 0 && d.Flags&unix.O_ACCMODE != unix.O_RDONLY &&
		o.Format() == unix.S_IFREG && (o.Stat.Nlink > 0 || !strings.HasSuffix(o.Link, DeletedSuffix)) && !InShm(o.Link) && !image.ContainerOnly(o.Link)
}

// ReadLease sets o.Lease. Of a lease that yields to a writer the kernel does not tell the kind; only a description
// that cannot write can have had one for reading.
//
// Expected errors: those of o.Dup.
func (o *Descriptor) ReadLease() error {
	for _, line := range o.Info.Locks {
		f := strings.Fields(line)
		if len(f) < 4 || f[1] != "LEASE" {
			continue
		}
		l := &image.Lease{FD: o.Num, Path: o.Link, Size: o.Stat.Size, MtimeNS: o.Stat.Mtim.Nano(), Write: f[3] == "WRITE"}
		if o.Lease = l; f[2] == "ACTIVE" {
			return nil
		}
		// F_GETLEASE answers what the lease has to become. In /proc, RHEL 8 shows READ whatever that is.
		return o.withDup(func(fd int) error {
			target, err := unix.FcntlInt(uintptr(fd), unix.F_GETLEASE, 0)
			if l.Write, l.Yields = true, image.ToReader; target == unix.F_UNLCK {
				l.Write, l.Yields = o.Info.Flags&unix.O_ACCMODE != unix.O_RDONLY, image.ToWriter
			}
			return err
		})
	}
	return nil
}

// Exclusive reports whether the description has a lease that forbids us to open its file: we would
// break it, or wait for its holder.
func (d *Description) Exclusive() bool {
	l := d.Holders[0].Lease
	return l != nil && !l.Plain()
}

func captureFile(_ *Inventory, d *Description, o *Descriptor) error {
	birth, err := image.Birth(o.Path())
	if err != nil {
		return err
	}
	path, gone := strings.CutSuffix(o.Link, DeletedSuffix)
	gone = gone && o.Stat.Nlink == 0
	if !gone {
		path = o.Link
	}
	d.Path = path
	d.File = &image.FileState{
		MappedFile: image.MappedFile{Path: path, Dev: o.Stat.Dev, Ino: o.Stat.Ino, Size: o.Stat.Size, Birth: birth, Written: o.Stat.Mtim.Nano()},
		Offset:     o.Info.Pos, Mode: o.Stat.Mode, Deleted: gone,
	}
	if o.Container != 0 {
		d.Container, d.File.Inside = o.Container, o.Inside
	}
	return nil
}

// captureNamed is captureFile, and refuses a file that a restart could not open again and whose contents
// the image does not have.
func captureNamed(t *Inventory, d *Description, o *Descriptor) error {
	if err := captureFile(t, d, o); err != nil || InShm(d.Path) {
		return err
	}
	why := ""
	if !d.File.Deleted {
		why = cmp.Or(Missing(t.Tree(o.P.PID), d.Path, &o.Stat), forbidden(o))
	}
	if (d.File.Deleted || why != "") && filesys.KindAt(o.Path()) == filesys.Mqueue {
		why = "POSIX message queues outside of an IPC namespace of its own are not supported"
	}
	if why != "" {
		t.Refuse(o, "%s", why)
	}
	return nil
}

// fileObject makes objects of the files that have no name, or that live in memory only.
func fileObject(d *Description, o *Descriptor) (image.ObjectKind, string) {
	switch {
	case d.File.Deleted:
		return image.ObjectDeleted, d.Path
	case InShm(d.Path) && o.Format() == unix.S_IFREG:
		return image.ObjectShm, d.Path
	}
	return "", ""
}

type stamped struct {
	size  int64
	stamp image.FileStamp
}

// Stamp notes times and checksums of the files that are open for writing, which
// later tell whether a file was overwritten. It reads at most some MB from memory
// per file that changed, and does not wait for a disk. The policy "verify" reads all
// that are open for update: a store through a mapping need not change a file's times.
func (t *Inventory) Stamp(policy job.FilePolicy) {
	byContents := map[FileKey]bool{}
	for _, d := range t.Descs {
		if policy == job.FilesVerify && d.Writable() && d.Flags&unix.O_ACCMODE == unix.O_RDWR {
			byContents[d.Holders[0].Key()] = true
		}
	}
	next := map[FileKey]stamped{}
	for _, d := range t.Descs {
		if !d.Writable() {
			continue
		}
		st := &d.Holders[0].Stat
		key := FileKey{st.Dev, st.Ino}
		v, ok := next[key]
		if !ok {
			v = stamped{st.Size, image.FileStamp{MtimeNS: st.Mtim.Nano(), CtimeNS: st.Ctim.Nano(), Append: true}}
			old, known := t.History.stamps[key]
			if known && old.stamp.Summed && old.size == v.size && old.stamp.MtimeNS == v.stamp.MtimeNS && old.stamp.CtimeNS == v.stamp.CtimeNS {
				v.stamp.Sum, v.stamp.Summed = old.stamp.Sum, true
			} else if fd, err := openToSum(d); err == nil {
				sum, err := image.SumFile(fd, v.size, !byContents[key])
				v.stamp.Sum, v.stamp.Summed = sum, err == nil // else a note says that nothing is known
				_ = unix.Close(fd)                            // nothing is written through it
			}
		}
		if byContents[key] && v.stamp.Summed {
			v.stamp.CtimeNS = 0
		}
		v.stamp.Append = v.stamp.Append && d.Flags&unix.O_APPEND != 0
		next[key] = v
	}
	for _, d := range t.Descs {
		if d.Writable() {
			v := next[d.Holders[0].Key()].stamp
			d.File.Stamp = &v
		}
	}
	t.History.stamps = next
}

// openToSum returns a descriptor of ours for the file of d. If a lease forbids us to open the file, it
// is the program's own description, which may not permit reading.
func openToSum(d *Description) (int, error) {
	if d.Exclusive() {
		return d.Holders[0].Dup()
	}
	return unix.Open(d.Holders[0].Path(), unix.O_RDONLY|unix.O_CLOEXEC|unix.O_NONBLOCK, 0)
}

// checkFiles refuses a rollback, before anything is changed, if a file of the epoch is gone, has lost
// bytes that cannot be restored or, under the policy "verify", has changed.
func checkFiles(e *Epoch) (changed []string, _ error) {
	against := map[int]string{} // by description; "" when a process that had it still finds it
	for _, c := range e.Procs {
		for _, fd := range c.Image.FDs {
			d := &e.Descs[fd.Desc-1]
			if why, seen := against[fd.Desc]; d.Kind != image.FDFile || d.Object != 0 || seen && why == "" || e.WillBeBack(d.Path) {
				continue
			}
			why, err := checkFile(e, c.PID, fd.Num, d)
			if err != nil {
				return nil, fmt.Errorf("descriptor %d (%s): %w", fd.Num, d.Path, err)
			}
			against[fd.Desc] = why
		}
	}
	for i := range e.Descs {
		if why := against[i+1]; why != "" {
			changed = append(changed, fmt.Sprintf("file %s changed since the epoch: %s", e.Descs[i].Path, why))
		}
	}
	return changed, nil
}

// checkFile returns why the file of d prevents a rollback, or "". It was descriptor num of process pid
// at the epoch.
func checkFile(e *Epoch, pid, num int, d *image.Description) (why string, err error) {
	at, done, err := WhereIs(pid, num, d.File)
	if IsGone(err) {
		return "it was deleted or replaced", nil
	}
	if err != nil {
		return "", err
	}
	defer done()
	var st unix.Stat_t
	if err := unix.Stat(at, &st); err != nil {
		return "", err
	}
	f, writes := d.File, d.Flags&unix.O_ACCMODE != unix.O_RDONLY && d.File.Mode&unix.S_IFMT == unix.S_IFREG
	switch {
	case e.Files == job.FilesSeek || !writes || e.Settled(d.Path):
		return "", nil
	case e.Files == job.FilesVerify && st.Size != f.Size:
		return fmt.Sprintf("its length is %d, it was %d", st.Size, f.Size), nil
	case st.Size < f.Size:
		return fmt.Sprintf("it had %d bytes, and only %d are left", f.Size, st.Size), nil
	case e.Files != job.FilesVerify || f.Stamp == nil:
		return "", nil
	}
	fd, err := unix.Open(at, unix.O_RDONLY|unix.O_CLOEXEC|unix.O_NONBLOCK, 0)
	if err != nil {
		return "", err
	}
	n, err := f.Overwritten(fd)
	return n.Text, errors.Join(err, unix.Close(fd))
}

func sameFile(_ *Inventory, want *image.Description, o *Descriptor) bool {
	same, err := want.File.IsAt(o.Path())
	return err == nil && same // else it is opened anew, which reports the error
}

// ofProcess reports whether a description is a file of /proc that belongs to a process.
func ofProcess(d *image.Description) bool {
	rest, ok := strings.CutPrefix(d.Path, "/proc/")
	return ok && rest != "" && rest[0] >= '0' && rest[0] <= '9'
}

// openOrShareFile is openFile, unless one of Restorer.Logs has the file open in the same way. The first such
// description of the image gets that one: with two offsets, the program and its caller would overwrite each other's
// lines, or leave a hole.
func openOrShareFile(x *Restorer, want *image.Description) (int, error) {
	fd, err := openFile(x, want)
	if err != nil || len(x.Logs) == 0 || want.Flags&(unix.O_ACCMODE|unix.O_APPEND) != unix.O_WRONLY {
		return fd, err
	}
	how, known := describeOpening(fd)
	for _, log := range x.Logs {
		if theirs, _ := describeOpening(log); !known || theirs != how || slices.Contains(x.shared, how) {
			continue
		}
		if err := unix.Dup3(log, fd, unix.O_CLOEXEC); err != nil {
			return -1, errors.Join(err, unix.Close(fd))
		}
		x.shared = append(x.shared, how)
	}
	return fd, nil
}

// opening is a file, and the flags that say how a description writes to it.
type opening struct {
	dev, ino uint64
	flags    int
}

func describeOpening(fd int) (_ opening, known bool) {
	var st unix.Stat_t
	flags, err := unix.FcntlInt(uintptr(fd), unix.F_GETFL, 0)
	if err != nil || unix.Fstat(fd, &st) != nil {
		return opening{}, false
	}
	return opening{st.Dev, st.Ino, flags & (unix.O_ACCMODE | unix.O_APPEND | unix.O_DIRECT | unix.O_SYNC)}, true
}

// openFile opens a file by its path. A program may be writing to a file that it created without
// write permission, as cp(1) does when it copies a read-only file. As the owner we grant ourselves
// the permission temporarily. A file that was protected since the epoch stays protected.
func openFile(x *Restorer, want *image.Description) (int, error) {
	flags := want.OpenFlags()
	fd, denied := x.open(want, flags)
	if !errors.Is(denied, unix.EACCES) {
		return fd, denied
	}
	at, err := x.open(want, unix.O_PATH|unix.O_CLOEXEC)
	if err != nil {
		return -1, denied
	}
	defer func() { _ = unix.Close(at) }() // O_PATH
	var st unix.Stat_t
	if unix.Fstat(at, &st) != nil || want.File == nil || want.File.Mode&0o600&^st.Mode != 0 || unix.Chmod(procfs.OwnFD(at), st.Mode&0o7777|0o600) != nil {
		return -1, denied
	}
	fd, err = x.open(want, flags)
	if back := unix.Chmod(procfs.OwnFD(at), st.Mode&0o7777); back != nil && err == nil {
		return -1, errors.Join(back, unix.Close(fd))
	}
	return fd, err
}

// resetFile restores the offset and, for a regular file that is open for writing, the length as
// the policy requires.
func resetFile(x *Restorer, w *image.Description, fd int) error {
	f := w.File
	if f == nil {
		return nil
	}
	if _, err := unix.Seek(fd, f.Offset, unix.SEEK_SET); err != nil && !errors.Is(err, unix.ESPIPE) {
		return fmt.Errorf("seek to %d: %w", f.Offset, err)
	}
	// Another node may have restored the file: ask the file server, for the program's sake too.
	var st unix.Statx_t
	if err := unix.Statx(fd, "", unix.AT_EMPTY_PATH|unix.AT_STATX_FORCE_SYNC, unix.STATX_SIZE|unix.STATX_MTIME, &st); err != nil {
		return err
	}
	if f.Mode&unix.S_IFMT != unix.S_IFREG || w.Object != 0 || w.Flags&unix.O_ACCMODE == unix.O_RDONLY {
		return nil
	}
	return x.ResetLength(f, w.Flags, fd, &st)
}

func verifyOffset(c *Comparison) {
	if f := c.Want.File; f != nil && c.Now.Pos != f.Offset {
		c.Report(fmt.Sprintf("offset %d, not %d", c.Now.Pos, f.Offset), true)
	}
}

package pause

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/proc"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/pause/internal/tree"
)

// stamps remembers the sums of files that ranks write, so that a file is read
// again only when it changed.
type stamps struct {
	known map[fileKey]stamped
}

type stamped struct {
	size  int64
	stamp image.FileStamp
}

// writable reports whether the description is a regular file, with a name,
// that is open for writing.
func (d *description) writable() bool {
	o := d.holders[0]
	return d.Kind == image.FDFile && d.Flags&unix.O_PATH == 0 && d.id.mode&unix.O_ACCMODE != unix.O_RDONLY &&
		o.stat.Mode&unix.S_IFMT == unix.S_IFREG && d.File != nil && !d.File.Deleted && !shmPath(d.Path)
}

// stamp notes times and checksums of the files that are open for writing, which
// later tell whether a file was overwritten. It reads at most some MB from memory
// per file that changed, and does not wait for a disk.
func (t *fileTable) stamp(s *stamps) {
	next := map[fileKey]stamped{}
	for _, d := range t.descs {
		if !d.writable() {
			continue
		}
		st := &d.holders[0].stat
		key := fileKey{st.Dev, st.Ino}
		v, ok := next[key]
		if !ok {
			v = stamped{st.Size, image.FileStamp{MtimeNS: st.Mtim.Nano(), CtimeNS: st.Ctim.Nano(), Append: true}}
			old, known := s.known[key]
			if known && old.stamp.Summed && old.size == v.size && old.stamp.MtimeNS == v.stamp.MtimeNS && old.stamp.CtimeNS == v.stamp.CtimeNS {
				v.stamp.Sum, v.stamp.Summed = old.stamp.Sum, true
			} else if fd, err := t.openToSum(d); err == nil {
				sum, err := image.SumFile(fd, v.size, true)
				v.stamp.Sum, v.stamp.Summed = sum, err == nil // else a note says that nothing is known
				_ = unix.Close(fd)                            // nothing is written through it
			}
		}
		v.stamp.Append = v.stamp.Append && d.Flags&unix.O_APPEND != 0
		next[key] = v
	}
	for _, d := range t.descs {
		if d.writable() {
			v := next[fileKey{d.holders[0].stat.Dev, d.holders[0].stat.Ino}].stamp
			d.File.Stamp = &v
		}
	}
	s.known = next
}

// openToSum returns a descriptor of ours for the file of d. If a lease forbids us to open the file, it
// is the program's own description, which may not permit reading.
func (t *fileTable) openToSum(d *description) (int, error) {
	if d.exclusive() {
		return t.dup(d.holders[0])
	}
	return unix.Open(d.holders[0].path(), unix.O_RDONLY|unix.O_CLOEXEC|unix.O_NONBLOCK, 0)
}

// journals returns the suffixes of the files that SQLite keeps beside a database. A journal begun after
// the epoch would be replayed into the restored database.
func journals() [3]string { return [3]string{"-journal", "-wal", "-shm"} }

// absentDev is the device number in the keys of files that did not exist. It differs from every real
// device and from the number used for System V segments.
const absentDev = ^uint64(0) - 1

// keepFiles makes objects of the files that are open for writing, and of
// their journals.
func keepFiles(t *fileTable, root string, add func(fileKey, image.Object) int) error {
	ids := map[fileKey]int{}
	absent := uint64(0)
	for _, d := range t.descs {
		if !d.writable() {
			continue
		}
		st := &d.holders[0].stat
		key := fileKey{st.Dev, st.Ino}
		if ids[key] != 0 {
			continue
		}
		ids[key] = add(key, image.Object{Kind: image.ObjectMapped, Name: d.Path, Size: st.Size, Mode: st.Mode & 0o7777})
		for _, suffix := range journals() {
			var js unix.Stat_t
			err := unix.Lstat(root+d.Path+suffix, &js)
			switch {
			case errors.Is(err, unix.ENOENT):
				absent++ // there is no inode to tell it from others
				add(fileKey{absentDev, absent}, image.Object{Kind: image.ObjectAbsent, Name: d.Path + suffix})
			case err != nil:
				return fmt.Errorf("%s: %w", d.Path+suffix, err)
			case js.Mode&unix.S_IFMT == unix.S_IFREG:
				add(fileKey{js.Dev, js.Ino}, image.Object{Kind: image.ObjectMapped, Name: d.Path + suffix, Size: js.Size, Mode: js.Mode & 0o7777})
			}
		}
	}
	for _, d := range t.descs { // also those that only read
		st := &d.holders[0].stat
		if id := ids[fileKey{st.Dev, st.Ino}]; id != 0 && d.Kind == image.FDFile && d.Flags&unix.O_PATH == 0 {
			d.Object = id
		}
	}
	return nil
}

// root returns the file tree of a live process of the snapshot.
func (s *snapshot) root(g *tree.Tree) string {
	for _, c := range s.procs {
		if g.Known(c.pid) != nil {
			return proc.Root(c.pid)
		}
	}
	return ""
}

// openKept opens a kept file by its path; with O_CREAT it is made when it is
// gone.
func openKept(root string, o *object, flags int) (*objectAccess, error) {
	mode := uint32(0)
	if flags&unix.O_CREAT != 0 {
		mode = o.Mode & 0o777
	}
	fd, err := image.OpenPath(root, o.Name, flags|unix.O_NONBLOCK, mode)
	if err != nil && flags == unix.O_RDWR {
		fd, err = image.OpenPath(root, o.Name, unix.O_RDONLY|unix.O_NONBLOCK, 0)
	}
	if err != nil {
		return nil, fmt.Errorf("open: %w", err)
	}
	return &objectAccess{fd: fd}, nil
}

// rollBackKept restores a kept file that no process has open or mapped any more.
func (rb *podRollback) rollBackKept(ctx context.Context, pl *filePlan, o *object) error {
	a, err := openKept(rb.snap.root(rb.group), o, unix.O_RDWR|unix.O_CREAT)
	if err != nil {
		return err
	}
	defer a.close()
	return rb.rollBackObject(ctx, pl, o, a)
}

// checkFiles refuses a rollback, before anything is changed, if a file of the epoch is gone, has lost
// bytes that cannot be restored or, under the policy "verify", has changed.
func (rb *podRollback) checkFiles() error {
	against := map[int]string{} // by description; "" when a process that had it still finds it
	for _, c := range rb.snap.procs {
		if rb.group.Known(c.pid) == nil {
			continue
		}
		for _, fd := range c.image.FDs {
			d := &rb.snap.descs[fd.Desc-1]
			if why, seen := against[fd.Desc]; d.Kind != image.FDFile || d.Object != 0 || seen && why == "" || rb.willBeBack(d.Path) {
				continue
			}
			why, err := rb.checkFile(c.pid, fd.Num, d)
			if err != nil {
				return fmt.Errorf("descriptor %d (%s): %w", fd.Num, d.Path, err)
			}
			against[fd.Desc] = why
		}
	}
	obs := &tree.Obstacles{}
	if err := rb.checkWatches(obs); err != nil {
		return err
	}
	for i := range rb.snap.descs {
		if why := against[i+1]; why != "" {
			obs.List = append(obs.List, fmt.Sprintf("file %s changed since the epoch: %s", rb.snap.descs[i].Path, why))
		}
	}
	return obs.Err()
}

// willBeBack reports whether the file at path is put back before the ranks are.
func (rb *podRollback) willBeBack(path string) bool {
	return rb.cfg.Undo != nil && rb.cfg.Undone != nil && rb.cfg.Undone(path)
}

// settled reports whether the caller has already rolled the file at path back, or decided that it stays.
func (rb *podRollback) settled(path string) bool {
	if rb.cfg.Guard == nil {
		return false
	}
	g := rb.cfg.Guard()
	return g.Settles(path, rb.cfg.Undone != nil && rb.cfg.Undone(path))
}

// checkFile returns why the file of d prevents a rollback, or "". It was descriptor num of process pid
// at the epoch.
func (rb *podRollback) checkFile(pid, num int, d *image.Description) (why string, err error) {
	at, done, err := whereIs(pid, num, d.File)
	if isGone(err) {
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
	case rb.cfg.Files == job.FilesSeek || !writes || rb.settled(d.Path):
		return "", nil
	case rb.cfg.Files == job.FilesVerify && st.Size != f.Size:
		return fmt.Sprintf("its length is %d, it was %d", st.Size, f.Size), nil
	case st.Size < f.Size:
		return fmt.Sprintf("it had %d bytes, and only %d are left", f.Size, st.Size), nil
	case rb.cfg.Files != job.FilesVerify || f.Stamp == nil:
		return "", nil
	}
	fd, err := unix.Open(at, unix.O_RDONLY|unix.O_CLOEXEC|unix.O_NONBLOCK, 0)
	if err != nil {
		return "", err
	}
	n, err := f.Overwritten(fd)
	return n.Text, errors.Join(err, unix.Close(fd))
}

// noteSince reports the files that were opened for writing since the epoch and
// are closed now: what was written to them stays.
func (pl *filePlan) noteSince() {
	used := map[*description]bool{}
	for i := range pl.descs {
		if l := pl.descs[i].live; l != nil {
			used[l] = true
		}
	}
	kept := map[string]bool{}
	for _, o := range pl.snap.objects {
		kept[o.Name] = true
	}
	for i := range pl.descs {
		kept[pl.descs[i].want.Path] = true
	}
	for _, d := range pl.live.descs {
		o := d.holders[0]
		writes := d.Kind == image.FDFile && d.id.mode&unix.O_ACCMODE != unix.O_RDONLY && d.id.mode&unix.O_PATH == 0
		if used[d] || !writes || o.stat.Mode&unix.S_IFMT != unix.S_IFREG || o.stat.Nlink == 0 || shmPath(o.link) || kept[o.link] || pl.undone(o.link) {
			continue
		}
		if pl.ours.Guard.Reports(o.link) {
			pl.note(job.Notef(job.NoteFile, "%s was opened for writing since the epoch: what was written to it stays", o.link))
		}
	}
}

// note records a difference that the rollback leaves, once.
func (pl *filePlan) note(n job.Note) {
	if !slices.Contains(pl.notes, n) {
		pl.notes = append(pl.notes, n)
	}
}

// leads reports whether path still leads to the file that the descriptor has.
func leads(root, path string, st *unix.Stat_t) bool {
	var now unix.Stat_t
	return unix.Lstat(root+path, &now) == nil && now.Ino == st.Ino && now.Dev == st.Dev
}

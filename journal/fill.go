package journal

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"path"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/unmapped"
	"github.com/lampause/lampause/job"
)

// fill puts files back under their names and restores them.
func (p *player) fill(d folder) error {
	for _, name := range slices.Sorted(maps.Keys(p.names[d.id])) {
		if err := p.ctx.Err(); err != nil {
			return err
		}
		want := p.names[d.id][name]
		if want == nothing {
			continue
		}
		if err := p.spare(p.fillName(d, name, want), "%s/%s could not be put back", d.path, name); err != nil {
			return fmt.Errorf("%s/%s: %w", d.path, name, err)
		}
	}
	p.outdate(d)
	if _, top := p.tops[d.id]; top && p.e.v.covers(d.path) && !p.ready[d.id] {
		p.ready[d.id] = true
		return p.restore(p.e.v.at(unix.AT_FDCWD), d.path, d.id)
	}
	return nil
}

func (p *player) fillName(d folder, name string, want fileID) error {
	f, err := d.look(name)
	if err != nil {
		return err
	}
	if want = p.now(want); f.id == nothing {
		if want, err = p.put(d, name, want); err == unix.ENOENT {
			if at := path.Join(d.path, name); !p.e.has(record(losses, want)) && !job.Exempt(at, p.e.v.j.cfg.Exempt) && !p.e.v.isCache(at) {
				p.note("%s/%s is gone for good", d.path, name)
			}
			return nil
		} else if err != nil {
			return err
		}
		p.changed[d.id] = true
	} else if f.id != want {
		lost, err := p.isGone(want)
		if !lost && !p.leaves(f.id) && !hasMark(p.e, want, expendable) {
			p.note("%s/%s is of somebody else, and stays", d.path, name)
		}
		return err
	}
	if p.ready[want] {
		return nil
	}
	if p.inodes[want].is(unix.S_IFDIR) {
		if err := p.within(d, name, p.fill); err != nil {
			return err
		}
	}
	p.ready[want] = true
	return p.restore(d, name, want)
}

func (p *player) note(format string, args ...any) {
	p.notes = append(p.notes, fmt.Sprintf(format, args...))
}

// inform is note for what leaves the job's result as it would be.
func (p *player) inform(format string, args ...any) {
	p.plan.notes = append(p.plan.notes, job.Notef(job.NoteInfo, format, args...))
}

// put gives a file its name back. A file that is gone is recreated, with a new ID.
func (p *player) put(d folder, name string, id fileID) (fileID, error) {
	f, err := p.e.dir.look(record(files, id))
	if err == nil && f.id == nothing {
		if id, err = p.make(id); err == nil {
			f, err = p.e.dir.look(record(files, id))
		}
	}
	if err != nil {
		return id, err
	}
	if p.lacks[id] > 1 && !f.is(unix.S_IFDIR) {
		p.lacks[id]--
		return id, p.disk.link(p.e.dir.fd, record(files, id), d.fd, name)
	}
	return id, p.disk.moveDir(p.e.dir.fd, record(files, id), f, d.fd, name)
}

// restore restores everything about a file except its names.
func (p *player) restore(d folder, name string, id fileID) error {
	a, known := p.inodes[id]
	if !known || p.leaves(id) { // not known: the disk had no room for the record
		return nil
	}
	p.restored[id] = path.Join(d.path, name)
	if p.e.v.remote {
		_, _ = fresh(d.fd, name)
	}
	if a.is(unix.S_IFREG) {
		err := p.rollBackContents(d, name, id, a)
		if err == nil {
			err = p.compare(d, name, id, a)
		}
		if err = p.spare(err, "what is in %s stays as it is", path.Join(d.path, name)); err != nil {
			return fmt.Errorf("contents: %w", err)
		}
	}
	for _, step := range []struct {
		what string
		do   func(d folder, name string, id fileID, a attributes) error
	}{{"owner", p.restoreOwner}, {"extended attributes", p.restoreXattrs}, {"mode", p.restoreMode}, {"time of change", p.restoreTime}} {
		err := step.do(d, name, id, a)
		if errors.Is(err, errGroup) || err != nil && step.what == "extended attributes" { // else the mode opens it to others
			a.mode = unmapped.ForAnyGroup(a.mode)
		}
		if errors.Is(err, unix.EPERM) && step.what == "time of change" { // times differ between any two runs
			p.inform("%s keeps its %s: %v", path.Join(d.path, name), step.what, err)
		} else if err = p.spare(err, "%s keeps its %s", path.Join(d.path, name), step.what); err != nil {
			return fmt.Errorf("%s: %w", step.what, err)
		}
	}
	return nil
}

func (p *player) restoreOwner(d folder, name string, _ fileID, a attributes) error {
	var st unix.Stat_t
	if err := unix.Fstatat(d.fd, name, &st, unix.AT_SYMLINK_NOFOLLOW); err != nil || st.Uid == a.uid && st.Gid == a.gid {
		return err
	}
	return p.disk.do("chown", func() error { return setOwner(in(d.fd, name), &st, a.uid, a.gid) })
}

func (p *player) restoreMode(d folder, name string, _ fileID, a attributes) error {
	var st unix.Stat_t
	if err := unix.Fstatat(d.fd, name, &st, unix.AT_SYMLINK_NOFOLLOW); err != nil || st.Mode == a.mode || a.is(unix.S_IFLNK) {
		return err
	}
	return p.disk.chmod(d.fd, name, a.mode&0o7777)
}

func (p *player) restoreTime(d folder, name string, _ fileID, a attributes) error {
	var st unix.Stat_t
	if err := unix.Fstatat(d.fd, name, &st, unix.AT_SYMLINK_NOFOLLOW); err != nil || st.Mtim == a.mtime {
		return err
	}
	if a.is(unix.S_IFDIR) && !p.e.v.inRoots(path.Join(d.path, name)) { // others work there, too
		return nil
	}
	return p.disk.do("utimes", func() error {
		return unix.UtimesNanoAt(d.fd, name, []unix.Timespec{{Nsec: unix.UTIME_OMIT}, a.mtime}, unix.AT_SYMLINK_NOFOLLOW)
	})
}

func (p *player) restoreXattrs(d folder, name string, id fileID, a attributes) error {
	if a.is(unix.S_IFLNK) {
		return nil
	}
	want, err := p.e.loadXattrs(id, a)
	if err != nil {
		return err
	}
	return p.disk.do("setxattr", func() error { return setXattrs(in(d.fd, name), want) })
}

// restoreContents puts back what is in a file. A copy may be newer than the blocks.
func (p *player) restoreContents(d folder, name string, id fileID, a attributes) error {
	b, err := fresh(p.e.dir.fd, record(blocks, id))
	if err == unix.ENOENT || err == nil && b.Size == 0 {
		return p.restoreCopy(d, name, id, a)
	}
	if err != nil {
		return err
	}
	c, err := p.e.dir.look(record(contents, id))
	if err == nil && c.id != nothing {
		err = p.restoreCopy(d, name, id, a)
	}
	if err != nil {
		return err
	}
	return p.restoreBlocks(d, name, id, a)
}

// restoreCopy writes what differs from the copy into the file, and cuts what was added.
func (p *player) restoreCopy(d folder, name string, id fileID, a attributes) error {
	old, err := p.disk.openToRead(in(p.e.dir.fd, record(contents, id)))
	if err != nil && err != unix.ENOENT {
		return err
	}
	if old != nil {
		defer func() { _ = old.Close() }()
	}
	var st unix.Stat_t
	if err := unix.Fstatat(d.fd, name, &st, unix.AT_SYMLINK_NOFOLLOW); err != nil {
		return err
	}
	if old == nil && st.Size == a.size {
		return nil
	}
	f, err := p.openToChange(d, name, st.Mode)
	if err != nil {
		return err
	}
	defer func() { _ = f.Close() }()
	if old == nil {
		if st.Size < a.size {
			p.note("%s is shorter than it was", path.Join(d.path, name))
			return nil
		}
		return p.disk.do("truncate", func() error { return f.Truncate(a.size) })
	}
	p.e.v.forgetContents(f)
	p.e.v.forgetContents(old)
	return p.disk.do("write", func() error {
		if unix.IoctlFileClone(int(f.Fd()), int(old.Fd())) != nil {
			if err := copyDiffering(f, old, a.size); err != nil {
				return err
			}
		}
		return f.Truncate(a.size)
	})
}

// removeNew removes files newer than the epoch right away, to free disk space. Older files have
// already been taken out of new directories.
func (p *player) removeNew() error {
	all, err := list(p.e.dir.fd, files)
	if err != nil {
		return err
	}
	for _, id := range all {
		if _, ok := p.inodes[fileID(id)]; !ok {
			if err := p.disk.removeAll(p.e.dir.fd, record(files, fileID(id))); err != nil {
				return err
			}
		}
	}
	p.e.v.space.makeRoom()
	return nil
}

func (p *player) openToChange(d folder, name string, mode uint32) (*os.File, error) {
	open := func() (int, error) {
		return unix.Openat(d.fd, name, unix.O_RDWR|unix.O_CLOEXEC|unix.O_NOFOLLOW, 0)
	}
	fd, err := open()
	if err == unix.EACCES {
		if err := p.disk.chmod(d.fd, name, mode&0o7777|0o600); err != nil { // restore sets it right
			return nil, err
		}
		fd, err = open()
	}
	if err != nil {
		return nil, err
	}
	return os.NewFile(uintptr(fd), name), nil
}

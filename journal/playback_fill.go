package journal

import (
	"cmp"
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
	for _, name := range slices.Sorted(maps.Keys(p.index.names[d.id])) {
		if err := p.ctx.Err(); err != nil {
			return err
		}
		want := p.index.names[d.id][name]
		if want == nothing {
			continue
		}
		if err := p.spare(p.fillName(d, name, want), "%s/%s could not be put back", d.path, name); err != nil {
			return fmt.Errorf("%s/%s: %w", d.path, name, err)
		}
	}
	p.outdate(d)
	if _, top := p.index.tops[d.id]; top && p.e.v.covers(d.path) && !p.ready[d.id] {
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
	if want = p.index.now(want); f.id == nothing {
		if want, err = p.put(d, name, want); err == unix.ENOENT {
			if at := path.Join(d.path, name); !p.e.has(record(losses, want)) && !job.Exempt(at, p.e.v.exempt) && !p.e.v.isCache(at) {
				p.note("%s/%s is gone for good", d.path, name)
			}
			return nil
		} else if err != nil {
			return err
		}
		p.changed[d.id] = true
	} else if f.id != want {
		lost, err := p.isGone(want)
		if !lost && !p.leaves(f.id) && !p.e.hasMark(want, expendable) {
			p.note("%s/%s is of somebody else, and stays", d.path, name)
		}
		return err
	}
	if p.ready[want] {
		return nil
	}
	if p.index.inodes[want].is(unix.S_IFDIR) {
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
	a, known := p.index.inodes[id]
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
			err = p.saved.compare(d, name, id, a)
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

// removeNew removes files newer than the epoch right away, to free disk space. Older files have
// already been taken out of new directories.
func (p *player) removeNew() error {
	all, err := list(p.e.dir.fd, files)
	if err != nil {
		return err
	}
	for _, id := range all {
		if _, ok := p.index.inodes[fileID(id)]; !ok {
			if err := p.disk.removeAll(p.e.dir.fd, record(files, fileID(id))); err != nil {
				return err
			}
		}
	}
	p.e.v.space.makeRoom()
	return nil
}

// errGroup says that a file has another group than it should.
var errGroup = errors.New("group")

// setOwner gives a file a user and group that were recorded. If it cannot have the user, it still gets the group.
// A record of unmapped.Overflow stands for any id but ours.
func setOwner(file string, st *unix.Stat_t, uid, gid uint32) error {
	change := func(is, want uint32, ours int) int {
		if is == want || want == unmapped.Overflow && int(is) != ours {
			return -1
		}
		return int(want)
	}
	isUID, isGID := unmapped.Owner(file, st.Uid, st.Gid)
	var err error
	if group := change(isGID, gid, os.Getegid()); group != -1 {
		if err = unmapped.Chown(file, -1, group); err != nil {
			err = fmt.Errorf("%w: %w", errGroup, err)
		}
	}
	if user := change(isUID, uid, os.Geteuid()); user != -1 {
		err = cmp.Or(err, unmapped.Chown(file, user, -1))
	}
	return err
}

package playback

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"os"
	"path"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/files/unmapped"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal/internal/store"
	"github.com/lampause/lampause/journal/internal/vfs"
)

// fill puts files back under their names and restores them.
func (p *player) fill(d vfs.Dir) error {
	for _, name := range slices.Sorted(maps.Keys(p.index.Names[d.ID])) {
		if err := p.ctx.Err(); err != nil {
			return err
		}
		want := p.index.Names[d.ID][name]
		if want == vfs.Nothing {
			continue
		}
		if err := p.spare(p.fillName(d, name, want), "%s/%s could not be put back", d.Path, name); err != nil {
			return fmt.Errorf("%s/%s: %w", d.Path, name, err)
		}
	}
	p.outdate(d)
	if _, top := p.index.Tops[d.ID]; top && p.e.Volume.Covers(d.Path) && !p.ready[d.ID] {
		p.ready[d.ID] = true
		return p.restore(p.e.Volume.At(unix.AT_FDCWD), d.Path, d.ID)
	}
	return nil
}

func (p *player) fillName(d vfs.Dir, name string, want vfs.ID) error {
	f, err := d.Look(name)
	if err != nil {
		return err
	}
	if want = p.index.Now(want); f.ID == vfs.Nothing {
		if want, err = p.put(d, name, want); err == unix.ENOENT {
			if at := path.Join(d.Path, name); !p.e.Has(store.Record(store.Losses, want)) && !job.Exempt(at, p.e.Volume.Exempt) && !p.e.Volume.IsCache(at) {
				p.note("%s/%s is gone for good%s", d.Path, name, p.explainLoss(want))
			}
			return nil
		} else if err != nil {
			return err
		}
		p.changed[d.ID] = true
	} else if f.ID != want {
		lost, err := p.isGone(want)
		p.ousted[want] = p.leaves(f.ID)
		if !lost && !p.leaves(f.ID) && !p.e.HasMark(want, store.Expendable) {
			p.note("%s/%s is of somebody else, and stays", d.Path, name)
		}
		return err
	}
	if p.ready[want] {
		return nil
	}
	if p.index.Inodes[want].Is(unix.S_IFDIR) {
		if err := p.within(d, name, p.fill); err != nil {
			return err
		}
	}
	p.ready[want] = true
	return p.restore(d, name, want)
}

// explainLoss says why a file cannot be put back, if that is known.
func (p *player) explainLoss(id vfs.ID) string {
	if !p.leaves(id) {
		return ""
	}
	return ": somebody else has removed or renamed it, and the journal has no copy"
}

func (p *player) note(format string, args ...any) {
	p.notes = append(p.notes, fmt.Sprintf(format, args...))
}

// inform is note for what leaves the job's result as it would be.
func (p *player) inform(format string, args ...any) {
	p.plan.notes = append(p.plan.notes, job.Notef(job.NoteInfo, format, args...))
}

// put gives a file its name back. A file that is gone is recreated, with a new ID.
func (p *player) put(d vfs.Dir, name string, id vfs.ID) (vfs.ID, error) {
	f, err := p.e.Dir.Look(store.Record(store.Files, id))
	if err == nil && f.ID == vfs.Nothing {
		if id, err = p.make(id); err == nil {
			f, err = p.e.Dir.Look(store.Record(store.Files, id))
		}
	}
	if err != nil {
		return id, err
	}
	if p.lacks[id] > 1 && !f.Is(unix.S_IFDIR) {
		p.lacks[id]--
		return id, p.disk.Link(p.e.Dir.FD, store.Record(store.Files, id), d.FD, name)
	}
	return id, p.disk.MoveDir(p.e.Dir.FD, store.Record(store.Files, id), f, d.FD, name)
}

// restore restores everything about a file except its names.
func (p *player) restore(d vfs.Dir, name string, id vfs.ID) error {
	a, known := p.index.Inodes[id]
	if !known || p.leaves(id) { // not known: the disk had no room for the record
		return nil
	}
	p.restored[id] = path.Join(d.Path, name)
	if p.e.Volume.Remote {
		_, _ = vfs.StatFresh(d.FD, name)
	}
	if a.Is(unix.S_IFREG) {
		err := p.rollBackContents(d, name, id, a)
		if err == nil {
			err = p.saved.compare(d, name, id, a)
		}
		if err = p.spare(err, "what is in %s stays as it is", path.Join(d.Path, name)); err != nil {
			return fmt.Errorf("contents: %w", err)
		}
	}
	for _, step := range []struct {
		what string
		do   func(d vfs.Dir, name string, id vfs.ID, a store.Attributes) error
	}{{"owner", p.restoreOwner}, {"extended attributes", p.restoreXattrs}, {"mode", p.restoreMode}, {"time of change", p.restoreTime}} {
		err := step.do(d, name, id, a)
		if errors.Is(err, errGroup) || err != nil && step.what == "extended attributes" { // else the mode opens it to others
			a.Mode = unmapped.ForAnyGroup(a.Mode)
		}
		if errors.Is(err, unix.EPERM) && step.what == "time of change" { // times differ between any two runs
			p.inform("%s keeps its %s: %v", path.Join(d.Path, name), step.what, err)
		} else if err = p.spare(err, "%s keeps its %s", path.Join(d.Path, name), step.what); err != nil {
			return fmt.Errorf("%s: %w", step.what, err)
		}
	}
	return nil
}

func (p *player) restoreOwner(d vfs.Dir, name string, _ vfs.ID, a store.Attributes) error {
	var st unix.Stat_t
	if err := unix.Fstatat(d.FD, name, &st, unix.AT_SYMLINK_NOFOLLOW); err != nil || st.Uid == a.UID && st.Gid == a.GID {
		return err
	}
	return p.disk.Do("chown", func() error { return setOwner(vfs.PathIn(d.FD, name), &st, a.UID, a.GID) })
}

func (p *player) restoreMode(d vfs.Dir, name string, _ vfs.ID, a store.Attributes) error {
	var st unix.Stat_t
	if err := unix.Fstatat(d.FD, name, &st, unix.AT_SYMLINK_NOFOLLOW); err != nil || st.Mode == a.Mode || a.Is(unix.S_IFLNK) {
		return err
	}
	return p.disk.Chmod(d.FD, name, a.Mode&0o7777)
}

func (p *player) restoreTime(d vfs.Dir, name string, id vfs.ID, a store.Attributes) error {
	var st unix.Stat_t
	if err := unix.Fstatat(d.FD, name, &st, unix.AT_SYMLINK_NOFOLLOW); err != nil || st.Mtim == a.Mtime {
		return err
	}
	shared := a.Is(unix.S_IFDIR) && !p.e.Volume.InRoots(path.Join(d.Path, name)) // others work there, too
	if shared && !p.index.HasOldEntries(d, name, id) {
		return nil
	}
	return p.disk.Do("utimes", func() error {
		err := unix.UtimesNanoAt(d.FD, name, []unix.Timespec{{Nsec: unix.UTIME_OMIT}, a.Mtime}, unix.AT_SYMLINK_NOFOLLOW)
		if err == nil && shared && !p.index.HasOldEntries(d, name, id) { // somebody has changed it meanwhile
			return unix.UtimesNanoAt(d.FD, name, nil, unix.AT_SYMLINK_NOFOLLOW)
		}
		return err
	})
}

func (p *player) restoreXattrs(d vfs.Dir, name string, id vfs.ID, a store.Attributes) error {
	if a.Is(unix.S_IFLNK) {
		return nil
	}
	want, err := p.e.LoadXattrs(id, a)
	if err != nil {
		return err
	}
	return p.disk.Do("setxattr", func() error { return vfs.SetXattrs(vfs.PathIn(d.FD, name), want) })
}

// removeNew removes files newer than the epoch right away, to free disk space. Older files have
// already been taken out of new directories.
func (p *player) removeNew() error {
	all, err := vfs.List(p.e.Dir.FD, store.Files)
	if err != nil {
		return err
	}
	for _, id := range all {
		if _, ok := p.index.Inodes[vfs.ID(id)]; !ok {
			if err := p.disk.RemoveAll(p.e.Dir.FD, store.Record(store.Files, vfs.ID(id))); err != nil {
				return err
			}
		}
	}
	p.e.Volume.Space.MakeRoom()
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

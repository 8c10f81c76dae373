package playback

import (
	"path"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/files/aside"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/journal/internal/store"
	"github.com/lampause/lampause/journal/internal/vfs"
)

// A job may share its directories with other jobs and with users. A rollback removes only what the
// job itself created.

// ofOthers reports whether a new file, or something in a new directory, is not the job's alone.
func (p *player) ofOthers(d vfs.Dir, name string, f vfs.File) (found bool, err error) {
	if p.leaves(f.ID) || p.plan.makers[f.ID] == aside.Other || p.isUsed(d, name, f) || p.isSharedResult(d, name, f) {
		return true, nil
	}
	if p.foreign(f) || !f.Is(unix.S_IFDIR) {
		return p.foreign(f), nil
	}
	err = p.within(d, name, func(sub vfs.Dir) error {
		return p.eachNew(sub, func(name string, f vfs.File, known bool) (err error) {
			if p.isUnrecorded(sub, name) {
				return nil
			}
			found = found || !known
			if _, old := p.index.Inodes[f.ID]; !found && !old {
				found, err = p.ofOthers(sub, name, f)
			}
			return err
		})
	})
	return found, err
}

// isUsed reports whether others depend on a directory or lock file that the job has made.
func (p *player) isUsed(d vfs.Dir, name string, f vfs.File) bool {
	return p.plan.users.use(vfs.PathIn(d.FD, name), f)
}

// isSharedResult reports whether a new name in a cache has a file that the job has finished, and another job has read.
func (p *player) isSharedResult(d vfs.Dir, name string, f vfs.File) bool {
	return f.Is(unix.S_IFREG) && p.index.Names[d.ID][name] == vfs.Nothing && p.e.Volume.IsCache(path.Join(d.Path, name)) &&
		p.plan.writers[f.ID] == aside.Job && p.plan.users.needed()[f.ID]
}

// isUnrecorded reports whether a name in a new directory is transient, and so has no records in followed
// trees. It goes with the directory.
func (p *player) isUnrecorded(d vfs.Dir, name string) bool {
	return aside.IsTransient(path.Join("/dir", name)) && !p.e.Volume.InRoots(d.Path)
}

// foreign reports whether a file has another owner than the journal. Programs of root may
// give files to anybody.
func (p *player) foreign(f vfs.File) bool {
	place, err := vfs.Look(p.e.Volume.Place.FD, "")
	return err == nil && place.Stat.Uid != 0 && f.Stat.Uid != place.Stat.Uid
}

// eachNew goes through a new directory. known says that the job made the name.
func (p *player) eachNew(d vfs.Dir, do func(name string, f vfs.File, known bool) error) error {
	if unix.Faccessat(d.FD, ".", unix.R_OK|unix.X_OK, unix.AT_EACCESS) != nil {
		_ = p.disk.Chmod(unix.AT_FDCWD, procfs.OwnFD(d.FD), 0o700)
	}
	all, err := vfs.List(d.FD, "")
	if err != nil {
		return err
	}
	known, err := p.index.MadeIn(d.ID)
	if err != nil {
		return err
	}
	slices.Sort(all)
	for _, name := range all {
		f, err := d.Look(name)
		if err != nil {
			return err
		}
		if err := do(name, f, known[name] || vfs.IsSilly(name)); err != nil {
			return err
		}
	}
	return nil
}

// goRound leaves a file or directory of others under its name, and takes the job's files out of it.
// If the job needs the name, the file or directory is renamed.
func (p *player) goRound(d vfs.Dir, name string, f vfs.File, want vfs.ID, err error) error {
	if err != nil || p.leaves(f.ID) { // the plan names it
		return err
	}
	if f.Is(unix.S_IFDIR) {
		if err := p.within(d, name, p.weed); err != nil {
			return err
		}
	}
	if want == vfs.Nothing && f.Is(unix.S_IFDIR) {
		p.inform("%s/%s stays: others use it, or have made some of it", d.Path, name)
		return p.markLeftover(f.ID)
	}
	if want == vfs.Nothing && p.isUsed(d, name, f) {
		p.inform("%s/%s stays: others use it as a lock", d.Path, name)
		return p.e.Volume.MarkLeftover(f.ID)
	}
	if p.isSharedResult(d, name, f) {
		return nil
	}
	if want == vfs.Nothing && p.plan.makers[f.ID] == aside.Other {
		p.inform("%s/%s was made by somebody else, and stays", d.Path, name)
		return nil
	}
	if want == vfs.Nothing || p.foreign(f) {
		p.note("%s/%s stays: not all of it was made by this job", d.Path, name)
		return nil
	}
	other := name + store.PlacePrefix + string(f.ID)
	p.note("%s/%s is now %s: not all of it was made by this job", d.Path, name, other)
	return p.disk.Rename(d.FD, name, d.FD, other, 0)
}

// weed takes what the job made, or moved there, out of a new directory.
func (p *player) weed(d vfs.Dir) error {
	return p.eachNew(d, func(name string, f vfs.File, known bool) error {
		if p.isUnrecorded(d, name) {
			return p.takeAway(d, name, f)
		}
		_, old := p.index.Inodes[f.ID]
		others := false
		if !old {
			var err error
			if others, err = p.ofOthers(d, name, f); err != nil {
				return err
			}
		}
		if f.Is(unix.S_IFDIR) && !old && (others || !known) {
			if known {
				if err := p.markLeftover(f.ID); err != nil {
					return err
				}
			}
			return p.within(d, name, p.weed)
		}
		if old || known && !others {
			return p.takeAway(d, name, f)
		}
		if known && p.isUsed(d, name, f) {
			return p.e.Volume.MarkLeftover(f.ID)
		}
		return nil
	})
}

// markLeftover leaves out a directory that another job may have made since, as its lock.
func (p *player) markLeftover(id vfs.ID) error {
	if !p.e.Has(store.Record(store.Made, id)) && p.plan.makers[id] != aside.Job {
		return nil
	}
	return p.e.Volume.MarkLeftover(id)
}

// restoreLeftovers gives back the marks that the job has used since the epoch.
func (p *player) restoreLeftovers() error {
	all, err := vfs.List(p.e.Dir.FD, "")
	for _, mark := range all {
		if err == nil && strings.HasPrefix(mark, store.LeftoverPrefix) {
			err = p.disk.Rename(p.e.Dir.FD, mark, p.e.Volume.Place.FD, mark, 0)
		}
	}
	return err
}

package journal

import (
	"path"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/aside"
	"github.com/lampause/lampause/internal/kernel/procfs"
)

// A job may share its directories with other jobs and with users. A rollback removes only what the
// job itself created.

// ofOthers reports whether a new file, or something in a new directory, is not the job's.
func (p *player) ofOthers(d folder, name string, f file) (found bool, err error) {
	if p.leaves(f.id) || p.plan.makers[f.id] == aside.Other {
		return true, nil
	}
	if p.foreign(f) || !f.is(unix.S_IFDIR) {
		return p.foreign(f), nil
	}
	err = p.within(d, name, func(sub folder) error {
		return p.eachNew(sub, func(name string, f file, known bool) (err error) {
			if p.isUnrecordedCache(sub, name) {
				return nil
			}
			found = found || !known
			if _, old := p.index.inodes[f.id]; !found && !old {
				found, err = p.ofOthers(sub, name, f)
			}
			return err
		})
	})
	return found, err
}

// isUnrecordedCache reports whether a name in a new directory is that of a cache, which has no records in followed
// trees. It goes with the directory.
func (p *player) isUnrecordedCache(d folder, name string) bool {
	return aside.Disposable(path.Join("/dir", name)) && !p.e.v.inRoots(d.path)
}

// foreign reports whether a file has another owner than the journal. Programs of root may
// give files to anybody.
func (p *player) foreign(f file) bool {
	place, err := look(p.e.v.place.fd, "")
	return err == nil && place.st.Uid != 0 && f.st.Uid != place.st.Uid
}

// eachNew goes through a new directory. known says that the job made the name.
func (p *player) eachNew(d folder, do func(name string, f file, known bool) error) error {
	if unix.Faccessat(d.fd, ".", unix.R_OK|unix.X_OK, unix.AT_EACCESS) != nil {
		_ = p.disk.chmod(unix.AT_FDCWD, procfs.OwnFD(d.fd), 0o700)
	}
	all, err := list(d.fd, "")
	if err != nil {
		return err
	}
	known, err := p.index.madeIn(d.id)
	if err != nil {
		return err
	}
	slices.Sort(all)
	for _, name := range all {
		f, err := d.look(name)
		if err != nil {
			return err
		}
		if err := do(name, f, known[name] || isSilly(name)); err != nil {
			return err
		}
	}
	return nil
}

// goRound leaves a file or directory of others under its name, and takes the job's files out of it.
// If the job needs the name, the file or directory is renamed.
func (p *player) goRound(d folder, name string, f file, want fileID, err error) error {
	if err != nil || p.leaves(f.id) { // the plan names it
		return err
	}
	if f.is(unix.S_IFDIR) {
		if err := p.within(d, name, p.weed); err != nil {
			return err
		}
	}
	if want == nothing && f.is(unix.S_IFDIR) {
		p.inform("%s/%s stays: not all of it was made by this job", d.path, name)
		return p.markLeftover(f.id)
	}
	if want == nothing && p.plan.makers[f.id] == aside.Other {
		p.inform("%s/%s was made by somebody else, and stays", d.path, name)
		return nil
	}
	if want == nothing || p.foreign(f) {
		p.note("%s/%s stays: not all of it was made by this job", d.path, name)
		return nil
	}
	other := name + placePrefix + string(f.id)
	p.note("%s/%s is now %s: not all of it was made by this job", d.path, name, other)
	return p.disk.rename(d.fd, name, d.fd, other, 0)
}

// weed takes what the job made, or moved there, out of a new directory.
func (p *player) weed(d folder) error {
	return p.eachNew(d, func(name string, f file, known bool) error {
		if p.isUnrecordedCache(d, name) {
			return p.takeAway(d, name, f)
		}
		_, old := p.index.inodes[f.id]
		others := false
		if !old {
			var err error
			if others, err = p.ofOthers(d, name, f); err != nil {
				return err
			}
		}
		if f.is(unix.S_IFDIR) && !old && (others || !known) {
			if known {
				if err := p.markLeftover(f.id); err != nil {
					return err
				}
			}
			return p.within(d, name, p.weed)
		}
		if old || known && !others {
			return p.takeAway(d, name, f)
		}
		return nil
	})
}

// markLeftover leaves out a directory that another job may have made since, as its lock.
func (p *player) markLeftover(id fileID) error {
	if !p.e.has(record(made, id)) && p.plan.makers[id] != aside.Job {
		return nil
	}
	return p.e.v.markLeftover(id)
}

// restoreLeftovers gives back the marks that the job has used since the epoch.
func (p *player) restoreLeftovers() error {
	all, err := list(p.e.dir.fd, "")
	for _, mark := range all {
		if err == nil && strings.HasPrefix(mark, leftover) {
			err = p.disk.rename(p.e.dir.fd, mark, p.e.v.place.fd, mark, 0)
		}
	}
	return err
}

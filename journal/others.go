package journal

import (
	"errors"
	"fmt"
	"os"
	"path"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel/procfs"
)

// A job may share its directories with other jobs and with users. A rollback removes only what the
// job itself created.

// freeName is a free name for which a record was made.
type freeName struct {
	rec  string
	dir  int
	name string
}

// takeBack removes the records of free names when the call has failed: a file that others create
// there later is not the job's.
func (e *epoch) takeBack(err error) {
	var c *copyFirst
	if err != nil && !errors.Is(err, ErrOutside) && !errors.As(err, &c) && !e.v.lockless.Load() {
		for _, n := range e.free {
			if f, err := look(n.dir, n.name); err == nil && f.id == nothing && e.v.j.disk.unlink(e.dir.fd, n.rec) == nil {
				delete(e.noted, n.rec)
			}
		}
	}
	e.free = e.free[:0]
}

// touchNew notes a name that the job is about to make in a directory that is new.
func (e *epoch) touchNew(d folder, name string) error {
	dir := record(made, d.id)
	rec := dir + "/" + veil(name)
	if e.noted[rec] { // else noteFree finds out
		return nil
	}
	f, err := look(d.fd, name)
	if err != nil || f.id != nothing {
		return nil //nolint:nilerr // then the call fails, or somebody else made it
	}
	if !e.has(dir) {
		if err := e.v.j.disk.mkdir(e.dir.fd, dir); err != nil {
			return err
		}
		e.remember(dir)
	}
	return e.noteFree(rec, d, name)
}

// noteFree makes the record of a free name. takeBack leaves a record that another node made.
func (e *epoch) noteFree(rec string, d folder, name string) error {
	err := e.put(rec, string(nothing))
	if err == nil {
		e.v.added.add(0, 1)
		e.free = append(e.free, freeName{rec, d.fd, name})
	} else if err != unix.EEXIST {
		return err
	}
	e.remember(rec)
	return nil
}

// ofOthers reports whether a new file, or something in a new directory, is not the job's.
func (p *player) ofOthers(d folder, name string, f file) (found bool, err error) {
	if p.leaves(f.id) {
		return true, nil
	}
	if p.foreign(f) || !f.is(unix.S_IFDIR) {
		return p.foreign(f), nil
	}
	err = p.within(d, name, func(sub folder) error {
		return p.eachNew(sub, func(name string, f file, known bool) (err error) {
			found = found || !known
			if _, old := p.inodes[f.id]; !found && !old {
				found, err = p.ofOthers(sub, name, f)
			}
			return err
		})
	})
	return found, err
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
	known, err := list(p.e.dir.fd, record(made, d.id))
	if err != nil && err != unix.ENOENT {
		return err
	}
	slices.Sort(all)
	slices.Sort(known)
	for _, name := range all {
		f, err := look(d.fd, name)
		if err != nil {
			return err
		}
		_, ours := slices.BinarySearch(known, veil(name))
		if err := do(name, f, ours || isSilly(name)); err != nil {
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
		return p.markLeftover(f.id, path.Join(d.path, name))
	}
	if want == nothing || p.foreign(f) {
		p.note("%s/%s stays: not all of it was made by this job", d.path, name)
		return nil
	}
	aside := name + PlacePrefix + string(f.id)
	p.note("%s/%s is now %s: not all of it was made by this job", d.path, name, aside)
	return p.disk.rename(d.fd, name, d.fd, aside, 0)
}

// weed takes what the job made, or moved there, out of a new directory.
func (p *player) weed(d folder) error {
	return p.eachNew(d, func(name string, f file, known bool) error {
		_, old := p.inodes[f.id]
		others := false
		if !old {
			var err error
			if others, err = p.ofOthers(d, name, f); err != nil {
				return err
			}
		}
		if f.is(unix.S_IFDIR) && !old && (others || !known) {
			if known {
				if err := p.markLeftover(f.id, path.Join(d.path, name)); err != nil {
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

// root is the prefix of the links from a place to the directories that it covers.
const root = "root-"

// share publishes which directories are covered, and finds other jobs that cover them.
func (v *volume) share() error {
	for _, r := range v.roots {
		if err := v.j.disk.symlink(r.path, v.place.fd, root+string(r.id)); err != nil && err != unix.EEXIST {
			return err
		}
		for _, dir := range []string{path.Dir(r.path), r.path} {
			all, _ := os.ReadDir(dir)
			for _, d := range all {
				place := path.Join(dir, d.Name())
				if strings.HasPrefix(d.Name(), PlacePrefix) && place != v.place.path && alsoCovers(place, r.path) {
					v.shared = append(v.shared, fmt.Sprintf("%s is also the directory of another job: a file that both write to cannot be rolled back", r.path))
				}
			}
		}
	}
	slices.Sort(v.shared)
	v.shared = slices.Compact(v.shared)
	return nil
}

// alsoCovers reports whether a journal that somebody has open covers a directory, or some of it.
func alsoCovers(place, dir string) bool {
	all, _ := os.ReadDir(place)
	covers := slices.ContainsFunc(all, func(d os.DirEntry) bool {
		to, err := os.Readlink(path.Join(place, d.Name()))
		return err == nil && strings.HasPrefix(d.Name(), root) && (below(to, dir) || below(dir, to))
	})
	if !covers {
		return false
	}
	count, err := os.Open(path.Join(place, counter))
	if err != nil {
		return false
	}
	defer func() { _ = count.Close() }()
	return isOpen(count)
}

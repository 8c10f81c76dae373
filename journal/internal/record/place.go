package record

import (
	"errors"
	"fmt"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/lampause/lampause/internal/files/quota"
	"github.com/lampause/lampause/journal/internal/store"
	"github.com/lampause/lampause/journal/internal/vfs"
)

// PlacePrefix begins the name of every directory that holds journals. What a program has
// open in there is a file that it removed.
const PlacePrefix = store.PlacePrefix

// cover finds the volumes of the directories, and a place in each.
func (j *Recorder) cover() error {
	for _, name := range slices.Sorted(slices.Values(j.Config.Dirs)) {
		if err := j.coverDir(name); err != nil {
			return fmt.Errorf("journal: %s: %w", name, err)
		}
	}
	for _, v := range j.Volumes {
		if err := errors.Join(v.share(), v.activate(j.Config.Alone, &j.switches)); err != nil {
			return fmt.Errorf("journal: %s: %w", v.Store.Roots[0].Path, err)
		}
		v.shared = append(v.shared, v.Untried()...)
	}
	j.trees.attach()
	return nil
}

func (j *Recorder) coverDir(name string) error {
	r, err := j.Config.OpenRoot(name)
	if err != nil {
		return err
	}
	err = vfs.TellsApart(r)
	logOnly := errors.Is(err, vfs.ErrOverlay) && (j.Config.LogOverlays || j.Env.Found)
	inside := func(o vfs.Dir) bool { return o.Mount == r.Mount && vfs.Below(r.Path, o.Path) }
	if err != nil && !logOnly || slices.ContainsFunc(j.Volumes, func(v *Volume) bool { return slices.ContainsFunc(v.Store.Roots, inside) }) {
		if r.Close(); logOnly {
			return nil
		}
		return err
	}
	i := slices.IndexFunc(j.Volumes, func(v *Volume) bool { return v.Store.Joins(r) })
	if i < 0 {
		i = len(j.Volumes)
		j.AddVolume(j.NewVolume(r.Mount))
	}
	v := j.Volumes[i]
	if v.Store.Roots, v.Store.LogOnly = append(v.Store.Roots, r), logOnly; logOnly {
		v.shared = append(v.shared, fmt.Sprintf("files in %s are rolled back only as far as files outside of the job's directories: %v", name, err))
	}
	if len(v.Store.Roots) > 1 {
		return nil
	}
	if err := v.Store.Settle(j.Stores); err != nil {
		return fmt.Errorf("no place for a journal: %w", err)
	}
	return nil
}

// activate makes a furnished volume ready for calls. alone is Config.Alone, and switches is as in gate.Config.
func (v *Volume) activate(alone bool, switches *atomic.Uint64) error {
	f, err := vfs.Look(v.Store.Place.FD, "") // its owner is the user that the file server maps us to
	if err != nil {
		return err
	}
	if v.Late.did.claims, err = v.Store.Links(Claimed); err != nil {
		return err
	}
	counted := v.Store.Place
	if len(v.Store.Roots) > 0 {
		counted = v.Store.Roots[0]
	}
	v.Store.Space.Quota = quota.New(counted.FD, MountOf(v.Store.Mount), f.Stat.Uid, f.Stat.Gid)
	v.openGate(alone, switches)
	return nil
}

// close releases all that the volume has open.
func (v *Volume) close() {
	if v.gate != nil {
		v.gate.Close()
	}
	v.Forget()
	v.events.Close()
	v.Store.Close()
	v.events = nil
}

// share publishes which directories are covered, and finds other jobs that cover them. It says nothing of the
// home directory, in which PBS and Grid Engine start every job.
func (v *Volume) share() error {
	for _, r := range v.Store.Roots {
		if err := v.Store.PublishRoot(r.Path, string(r.ID)); err != nil {
			return err
		}
		if home, _ := filepath.EvalSymlinks(os.Getenv("HOME")); r.Path == home {
			continue
		}
		for _, dir := range []string{path.Dir(r.Path), r.Path} {
			all, _ := os.ReadDir(dir)
			for _, d := range all {
				place := path.Join(dir, d.Name())
				if strings.HasPrefix(d.Name(), PlacePrefix) && place != v.Store.Place.Path && store.AlsoCovers(place, r.Path) {
					v.shared = append(v.shared, fmt.Sprintf("%s is also the directory of another job: a file that both write to cannot be rolled back", r.Path))
				}
			}
		}
	}
	slices.Sort(v.shared)
	v.shared = slices.Compact(v.shared)
	return nil
}

// FindRoots opens the covered directories. During a playback a directory may have no name.
func (v *Volume) FindRoots(c Config) {
	v.Store.IDs = store.ReadIdentifier(v.Store.Place.FD, "")
	v.Store.Place.IDs = v.Store.IDs
	for _, t := range treesIn(v.Store.Place.Path) {
		if t.Place == v.Store.Place.Path {
			v.Store.Followed = append(v.Store.Followed, t.Root)
		}
	}
	if len(v.Store.Followed) > 0 && !slices.Contains(c.Places(), v.Store.Place.Path) {
		return
	}
	for _, dir := range c.Dirs {
		r, err := c.OpenRoot(dir)
		if err != nil {
			r = vfs.Dir{FD: -1, Mount: v.Store.Mount, Path: dir}
		}
		if r.Mount != v.Store.Mount {
			r.Close()
			continue
		}
		v.Store.Roots = append(v.Store.Roots, r)
	}
}

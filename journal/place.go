package journal

import (
	"errors"
	"fmt"
	"os"
	"path"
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
func (j *Journal) cover() error {
	for _, name := range slices.Sorted(slices.Values(j.cfg.Dirs)) {
		if err := j.coverDir(name); err != nil {
			return fmt.Errorf("journal: %s: %w", name, err)
		}
	}
	for _, v := range j.volumes {
		if err := errors.Join(v.share(j.cfg), v.activate(j.cfg.Alone, &j.switches)); err != nil {
			return fmt.Errorf("journal: %s: %w", v.store.Roots[0].Path, err)
		}
		v.shared = append(v.shared, v.untried()...)
	}
	j.trees.attach()
	return nil
}

func (j *Journal) coverDir(name string) error {
	r, err := j.cfg.openRoot(name)
	if err != nil {
		return err
	}
	err = vfs.TellsApart(r)
	logOnly := errors.Is(err, vfs.ErrOverlay) && (j.cfg.LogOverlays || j.env.Found)
	inside := func(o vfs.Dir) bool { return o.Mount == r.Mount && vfs.Below(r.Path, o.Path) }
	if err != nil && !logOnly || slices.ContainsFunc(j.volumes, func(v *volume) bool { return slices.ContainsFunc(v.store.Roots, inside) }) {
		if r.Close(); logOnly {
			return nil
		}
		return err
	}
	i := slices.IndexFunc(j.volumes, func(v *volume) bool { return v.store.Joins(r) })
	if i < 0 {
		i = len(j.volumes)
		j.addVolume(j.newVolume(r.Mount))
	}
	v := j.volumes[i]
	if v.store.Roots, v.store.LogOnly = append(v.store.Roots, r), logOnly; logOnly {
		v.shared = append(v.shared, fmt.Sprintf("files in %s are rolled back only as far as files outside of the job's directories: %v", name, err))
	}
	if len(v.store.Roots) > 1 {
		return nil
	}
	if err := v.store.Settle(j.stores); err != nil {
		return fmt.Errorf("no place for a journal: %w", err)
	}
	return nil
}

// activate makes a furnished volume ready for calls. alone is Config.Alone, and switches is as in gate.Config.
func (v *volume) activate(alone bool, switches *atomic.Uint64) error {
	f, err := vfs.Look(v.store.Place.FD, "") // its owner is the user that the file server maps us to
	if err != nil {
		return err
	}
	if v.late.did.claims, err = v.store.Links(claimed); err != nil {
		return err
	}
	counted := v.store.Place
	if len(v.store.Roots) > 0 {
		counted = v.store.Roots[0]
	}
	v.store.Space.Quota = quota.New(counted.FD, mountOf(v.store.Mount), f.Stat.Uid, f.Stat.Gid)
	v.openGate(alone, switches)
	return nil
}

// close releases all that the volume has open.
func (v *volume) close() {
	if v.gate != nil {
		v.gate.Close()
	}
	v.forget()
	v.events.Close()
	v.store.Close()
	v.events = nil
}

// share publishes which directories are covered, and finds other jobs that cover them. It says nothing of the
// home directory, in which PBS and Grid Engine start every job.
func (v *volume) share(c Config) error {
	for _, r := range v.store.Roots {
		if err := v.store.PublishRoot(r.Path, string(r.ID)); err != nil {
			return err
		}
		if slices.Contains(c.Caches(), path.Join(r.Path, homeCaches[0])) {
			continue
		}
		for _, dir := range []string{path.Dir(r.Path), r.Path} {
			all, _ := os.ReadDir(dir)
			for _, d := range all {
				place := path.Join(dir, d.Name())
				if strings.HasPrefix(d.Name(), PlacePrefix) && place != v.store.Place.Path && store.AlsoCovers(place, r.Path) {
					v.shared = append(v.shared, fmt.Sprintf("%s is also the directory of another job: a file that both write to cannot be rolled back", r.Path))
				}
			}
		}
	}
	slices.Sort(v.shared)
	v.shared = slices.Compact(v.shared)
	return nil
}

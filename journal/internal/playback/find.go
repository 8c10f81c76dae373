package playback

import (
	"errors"
	"maps"
	"path"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/journal/internal/store"
	"github.com/lampause/lampause/journal/internal/vfs"
)

// finder looks for files of the epoch that no record leads to, because they have an untouched name.
type finder struct {
	*player
	missing map[vfs.ID]bool
}

// findUnrecorded reads all directories only if there are such files.
func findUnrecorded(played *player) error {
	missing := map[vfs.ID]bool{}
	p := &finder{played, missing}
	for id, a := range p.index.Inodes {
		if !a.Is(unix.S_IFDIR) {
			missing[id] = true
		}
	}
	for _, in := range p.index.Names {
		for _, id := range in {
			delete(missing, id)
		}
	}
	for id := range p.lacks {
		if f, err := p.e.Dir.Look(store.Record(store.Files, id)); err != nil {
			return err
		} else if name, _, _ := p.e.Table.Get(store.Record(store.Unlinked, id)); f.ID == vfs.Nothing && !p.index.Inodes[id].Is(unix.S_IFDIR) && name != store.LastName {
			missing[id] = true
		}
	}
	if len(missing) == 0 {
		return nil
	}
	err := p.within(p.e.Dir, store.Files, p.search)
	if err != nil {
		return err
	}
	if err := p.eachRoot(p.search); err != nil || len(missing) == 0 {
		return err
	}
	for _, dir := range p.plan.followed { // their trees may be all of a user's files
		if err := p.within(p.e.Volume.At(unix.AT_FDCWD), dir, func(d vfs.Dir) error { return p.searchIn(d, false) }); err != nil && !vfs.LeadsNowhere(err) {
			return err
		}
	}
	return p.searchOlder()
}

// searchOlder finds files that were open and had no name at the epoch. The older journal that holds
// them relies on this one to undo later changes.
func (p *finder) searchOlder() error {
	all, err := p.e.Volume.Epochs()
	if err != nil {
		return err
	}
	maps.DeleteFunc(p.missing, func(id vfs.ID, _ bool) bool { return p.lacks[id] > 0 })
	for _, n := range all {
		if store.EpochName(n) == path.Base(p.e.Dir.Path) {
			break
		}
		err := p.within(p.e.Volume.Place, path.Join(store.EpochName(n), store.Files), p.search)
		if err != nil && !vfs.Vanished(err) {
			return err
		}
	}
	return nil
}

func (p *finder) eachRoot(do func(d vfs.Dir) error) error {
	for _, r := range p.e.Volume.Roots {
		d, err := p.e.Volume.At(unix.AT_FDCWD).Open(p.e.Volume.Follow(r.Path))
		if errors.Is(err, unix.ENOENT) {
			continue
		}
		if err == nil {
			err = do(d)
			d.Close()
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (p *finder) search(d vfs.Dir) error { return p.searchIn(d, true) }

func (p *finder) searchIn(d vfs.Dir, deep bool) error {
	all, err := vfs.List(d.FD, "")
	if err != nil || d.ID == p.e.Volume.Place.ID || d.Path == p.plan.store.Dir {
		return nil // a directory that we may not read
	}
	for _, name := range all {
		f, err := d.Look(name)
		if err == unix.EACCES {
			return nil
		}
		if err != nil {
			return err
		}
		if f.Is(unix.S_IFDIR) && f.Mount == p.e.Volume.Mount && deep {
			err = p.within(d, name, p.search)
		} else if p.missing[f.ID] && d.Path != path.Join(p.e.Dir.Path, store.Files) {
			err = p.found(d, name, f.ID)
			delete(p.missing, f.ID)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// found handles a file of the epoch that was found under an untouched name.
func (p *finder) found(d vfs.Dir, name string, id vfs.ID) error {
	if p.leaves(id) && p.lacks[id] > 0 && !p.e.Has(store.Record(store.Unlinked, id)) {
		return p.leaveMoved(d, name, id)
	}
	if p.lacks[id] == 0 {
		p.ready[id] = true
		p.recheck(path.Join(d.Path, name))
		return p.restore(d, name, id)
	}
	p.lacks[id]++ // the name in the journal is one too many
	return p.spare(p.disk.Link(d.FD, name, p.e.Dir.FD, store.Record(store.Files, id)), "%s/%s gets no other name", d.Path, name)
}

package journal

import (
	"maps"
	"path"

	"golang.org/x/sys/unix"
)

// finder looks for files of the epoch that no record leads to, because they have an untouched name.
type finder struct {
	*player
	missing map[fileID]bool
}

// findUnrecorded reads all directories only if there are such files.
func findUnrecorded(played *player) error {
	missing := map[fileID]bool{}
	p := &finder{played, missing}
	for id, a := range p.index.inodes {
		if !a.is(unix.S_IFDIR) {
			missing[id] = true
		}
	}
	for _, in := range p.index.names {
		for _, id := range in {
			delete(missing, id)
		}
	}
	for id := range p.lacks {
		if f, err := p.e.dir.look(record(files, id)); err != nil {
			return err
		} else if name, _, _ := p.e.table.Get(record(unlinked, id)); f.id == nothing && !p.index.inodes[id].is(unix.S_IFDIR) && name != lastName {
			missing[id] = true
		}
	}
	if len(missing) == 0 {
		return nil
	}
	err := p.within(p.e.dir, files, p.search)
	if err != nil {
		return err
	}
	if err := p.eachRoot(p.search); err != nil || len(missing) == 0 {
		return err
	}
	for _, dir := range p.plan.followed { // their trees may be all of a user's files
		if err := p.within(p.e.v.at(unix.AT_FDCWD), dir, func(d folder) error { return p.searchIn(d, false) }); err != nil && !leadsNowhere(err) {
			return err
		}
	}
	return p.searchOlder()
}

// searchOlder finds files that were open and had no name at the epoch. The older journal that holds
// them relies on this one to undo later changes.
func (p *finder) searchOlder() error {
	all, err := p.e.v.epochs()
	if err != nil {
		return err
	}
	maps.DeleteFunc(p.missing, func(id fileID, _ bool) bool { return p.lacks[id] > 0 })
	for _, n := range all {
		if epochName(n) == path.Base(p.e.dir.path) {
			break
		}
		err := p.within(p.e.v.place, path.Join(epochName(n), files), p.search)
		if err != nil && !vanished(err) {
			return err
		}
	}
	return nil
}

func (p *finder) eachRoot(do func(d folder) error) error {
	for _, r := range p.e.v.roots {
		d, err := p.e.v.at(unix.AT_FDCWD).open(p.e.v.follow(r.path))
		if err == unix.ENOENT {
			continue
		}
		if err == nil {
			err = do(d)
			d.close()
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (p *finder) search(d folder) error { return p.searchIn(d, true) }

func (p *finder) searchIn(d folder, deep bool) error {
	all, err := list(d.fd, "")
	if err != nil || d.id == p.e.v.place.id || d.path == p.plan.store.Dir {
		return nil // a directory that we may not read
	}
	for _, name := range all {
		f, err := d.look(name)
		if err == unix.EACCES {
			return nil
		}
		if err != nil {
			return err
		}
		if f.is(unix.S_IFDIR) && f.mount == p.e.v.mount && deep {
			err = p.within(d, name, p.search)
		} else if p.missing[f.id] && d.path != path.Join(p.e.dir.path, files) {
			err = p.found(d, name, f.id)
			delete(p.missing, f.id)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// found handles a file of the epoch that was found under an untouched name.
func (p *finder) found(d folder, name string, id fileID) error {
	if p.leaves(id) && p.lacks[id] > 0 && !p.e.has(record(unlinked, id)) {
		return p.leaveMoved(d, name, id)
	}
	if p.lacks[id] == 0 {
		p.ready[id] = true
		p.recheck(path.Join(d.path, name))
		return p.restore(d, name, id)
	}
	p.lacks[id]++ // the name in the journal is one too many
	return p.spare(p.disk.link(d.fd, name, p.e.dir.fd, record(files, id)), "%s/%s gets no other name", d.path, name)
}

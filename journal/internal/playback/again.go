package playback

import (
	"errors"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/journal/internal/store"
	"github.com/lampause/lampause/journal/internal/vfs"
)

// Some files are really removed, because programs would notice if they were only moved away: a
// process may be in a directory, or check that a file it has locked still has a name. The journal's
// records are enough to recreate them.

// adoptAll adopts the placeholders of removed files, and the files that a killed playback created.
func (p *player) adoptAll() error {
	all, err := vfs.List(p.e.Dir.FD, store.Files)
	if err != nil {
		return err
	}
	for _, id := range all {
		f, err := p.e.Dir.Look(store.Record(store.Files, vfs.ID(id)))
		if err != nil {
			return err
		}
		if f.ID == vfs.ID(id) || f.ID == vfs.Nothing {
			continue
		}
		if err := p.adopt(vfs.ID(id), f.ID); err != nil {
			return err
		}
	}
	return nil
}

// adopt transfers the records of a file of the epoch, in all journals, to its replacement in the
// journal. A restarted playback can tell from the name in files that the transfer is unfinished.
func (p *player) adopt(id, now vfs.ID) error {
	if err := p.e.Volume.TakeOver(id, now); err != nil {
		return err
	}
	return p.disk.Rename(p.e.Dir.FD, store.Record(store.Files, id), p.e.Dir.FD, store.Record(store.Files, now), 0)
}

// make recreates a file that is gone: a directory, or a file whose contents are known.
//
// Expected errors: ENOENT when its former state is unknown.
func (p *player) make(id vfs.ID) (vfs.ID, error) {
	a, mode := p.index.Inodes[id], uint32(0)
	switch {
	case a.Is(unix.S_IFDIR):
		if err := p.disk.Mkdir(p.e.Dir.FD, store.Record(store.Files, id)); err != nil {
			return id, err
		}
	case a.Is(unix.S_IFREG) && (a.Size == 0 || p.e.Has(store.Record(store.Contents, id))):
		mode = unix.S_IFREG | 0o600
	case a.Is(unix.S_IFIFO):
		mode = unix.S_IFIFO | 0o600
	default:
		return id, unix.ENOENT
	}
	if mode != 0 {
		if err := p.disk.Mknod(p.e.Dir.FD, store.Record(store.Files, id), mode); err != nil {
			return id, err
		}
	}
	f, err := p.e.Dir.Look(store.Record(store.Files, id))
	if err != nil {
		return id, err
	}
	if err := p.adopt(id, f.ID); err != nil {
		return id, err
	}
	p.replaced(id, f.ID)
	return f.ID, nil
}

// replaced updates the loaded records after a file was recreated.
func (p *player) replaced(id, now vfs.ID) {
	p.index.Again[id] = now
	p.index.Inodes[now], p.lacks[now] = p.index.Inodes[id], p.lacks[id]
	if in, ok := p.index.Names[id]; ok {
		p.index.Names[now] = in
		delete(p.index.Names, id)
	}
	if top, ok := p.index.Tops[id]; ok {
		p.index.Tops[now] = top
		delete(p.index.Tops, id)
	}
	delete(p.index.Inodes, id)
}

// missGone counts as missing the entries of directories that are themselves gone.
func (p *player) missGone() {
	for id, in := range p.index.Names {
		if p.seen[id] {
			continue
		}
		for _, want := range in {
			if want != vfs.Nothing {
				p.lacks[want]++
			}
		}
	}
}

// makeTops recreates covered directories that were removed from outside the job. A directory
// created there since then takes the place of the epoch's. One that may still exist elsewhere is only named.
func (p *player) makeTops() error {
	for id, top := range p.index.Tops {
		if p.seen[id] || !p.e.Volume.InRoots(top) && !slices.Contains(p.e.Volume.Followed, top) {
			continue
		}
		if p.lacks[id] == 0 && !p.e.Volume.SawRemoval(top) {
			p.note("%s was moved or removed, and the files in it were not rolled back", top)
			continue
		}
		f, err := p.e.Volume.At(unix.AT_FDCWD).Look(top)
		if err != nil {
			return err
		}
		if _, ours := p.index.Inodes[f.ID]; ours || f.ID != vfs.Nothing && !f.Is(unix.S_IFDIR) {
			continue
		}
		if f.ID != vfs.Nothing {
			if err := p.e.Volume.TakeOver(id, f.ID); err != nil {
				return err
			}
			p.replaced(id, f.ID)
			continue
		}
		if _, err := p.put(p.e.Volume.At(unix.AT_FDCWD), top, id); err != nil && !errors.Is(err, unix.ENOENT) {
			return err
		}
	}
	return nil
}

package journal

import (
	"errors"
	"slices"

	"golang.org/x/sys/unix"
)

// Some files are really removed, because programs would notice if they were only moved away: a
// process may be in a directory, or check that a file it has locked still has a name. The journal's
// records are enough to recreate them.

// adoptAll adopts the placeholders of removed files, and the files that a killed playback created.
func (p *player) adoptAll() error {
	all, err := list(p.e.dir.fd, files)
	if err != nil {
		return err
	}
	for _, id := range all {
		f, err := p.e.dir.look(record(files, fileID(id)))
		if err != nil {
			return err
		}
		if f.id == fileID(id) || f.id == nothing {
			continue
		}
		if err := p.adopt(fileID(id), f.id); err != nil {
			return err
		}
	}
	return nil
}

// adopt transfers the records of a file of the epoch, in all journals, to its replacement in the
// journal. A restarted playback can tell from the name in files that the transfer is unfinished.
func (p *player) adopt(id, now fileID) error {
	if err := p.e.v.takeOver(id, now); err != nil {
		return err
	}
	return p.disk.rename(p.e.dir.fd, record(files, id), p.e.dir.fd, record(files, now), 0)
}

// make recreates a file that is gone: a directory, or a file whose contents are known.
//
// Expected errors: ENOENT when its former state is unknown.
func (p *player) make(id fileID) (fileID, error) {
	a, mode := p.index.inodes[id], uint32(0)
	switch {
	case a.is(unix.S_IFDIR):
		if err := p.disk.mkdir(p.e.dir.fd, record(files, id)); err != nil {
			return id, err
		}
	case a.is(unix.S_IFREG) && (a.size == 0 || p.e.has(record(contents, id))):
		mode = unix.S_IFREG | 0o600
	case a.is(unix.S_IFIFO):
		mode = unix.S_IFIFO | 0o600
	default:
		return id, unix.ENOENT
	}
	if mode != 0 {
		if err := p.disk.mknod(p.e.dir.fd, record(files, id), mode); err != nil {
			return id, err
		}
	}
	f, err := p.e.dir.look(record(files, id))
	if err != nil {
		return id, err
	}
	if err := p.adopt(id, f.id); err != nil {
		return id, err
	}
	p.replaced(id, f.id)
	return f.id, nil
}

// replaced updates the loaded records after a file was recreated.
func (p *player) replaced(id, now fileID) {
	p.index.again[id] = now
	p.index.inodes[now], p.lacks[now] = p.index.inodes[id], p.lacks[id]
	if in, ok := p.index.names[id]; ok {
		p.index.names[now] = in
		delete(p.index.names, id)
	}
	if top, ok := p.index.tops[id]; ok {
		p.index.tops[now] = top
		delete(p.index.tops, id)
	}
	delete(p.index.inodes, id)
}

// missGone counts as missing the entries of directories that are themselves gone.
func (p *player) missGone() {
	for id, in := range p.index.names {
		if p.seen[id] {
			continue
		}
		for _, want := range in {
			if want != nothing {
				p.lacks[want]++
			}
		}
	}
}

// makeTops recreates covered directories that were removed from outside the job. A directory
// created there since then takes the place of the epoch's. One that may still exist elsewhere is only named.
func (p *player) makeTops() error {
	for id, top := range p.index.tops {
		if p.seen[id] || !p.e.v.inRoots(top) && !slices.Contains(p.e.v.followed, top) {
			continue
		}
		if p.lacks[id] == 0 && !p.e.v.sawRemoval(top) {
			p.note("%s was moved or removed, and the files in it were not rolled back", top)
			continue
		}
		f, err := p.e.v.at(unix.AT_FDCWD).look(top)
		if err != nil {
			return err
		}
		if _, ours := p.index.inodes[f.id]; ours || f.id != nothing && !f.is(unix.S_IFDIR) {
			continue
		}
		if f.id != nothing {
			if err := p.e.v.takeOver(id, f.id); err != nil {
				return err
			}
			p.replaced(id, f.id)
			continue
		}
		if _, err := p.put(p.e.v.at(unix.AT_FDCWD), top, id); err != nil && !errors.Is(err, unix.ENOENT) {
			return err
		}
	}
	return nil
}

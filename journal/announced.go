package journal

import (
	"crypto/rand"
	"errors"
	"math"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/job"
)

// As long as all changes to a large file are announced, only the changed blocks are kept. Before an
// unannounced change the whole file is copied in its current state; playback writes the blocks kept
// until then on top of that copy.

// ToEnd is the length of a change that reaches to the end of the file.
const ToEnd = math.MaxInt64

// longestWrite is what one call writes at most; write(2).
const longestWrite = 2 << 30

// parts is what this node knows of the blocks of a file, so that most writes need no look-up.
type parts struct {
	size int64            // of the file at the epoch; 0 when nothing has to be kept
	kept map[int64]uint64 // a bit for each block
}

// lacks returns the blocks [i, end) that hold n bytes at offset at, without the leading blocks that
// are already kept.
func (p *parts) lacks(block, at, n int64) (i, end int64) {
	if n <= 0 || at < 0 || at >= p.size {
		return 0, 0
	}
	i, end = at/block, (at+min(n, p.size-at)-1)/block+1
	for i < end && p.kept[i/64]>>(i%64)&1 != 0 {
		i++
	}
	return i, end
}

// NoteWrite saves the epoch's contents of n bytes of the file behind a descriptor, before the
// program overwrites or truncates them.
//
// Expected errors: ErrOutside, and those of a look-up.
func (j *Journal) NoteWrite(fd int, at, n int64) error {
	v, id, err := j.volumeOf(fd)
	name, _ := pathOf(fd) // else it is neither covered nor logged
	j.writeOutside(name, v, opWrite, at, n)
	if err != nil {
		return err
	}
	for done := v.isKept(id, at, n); err == nil && !done; {
		done = true
		err = v.onOpen(fd, id, func(e *epoch, s *spot) (err error) {
			done, err = e.keepPart(s, at, n)
			return err
		})
	}
	if err == nil {
		v.spareLog(fd, id, name)
	}
	return err
}

// NoteUnannounced saves the whole file behind a descriptor whose changes will no longer be announced.
//
// Expected errors: as NoteWrite.
func (j *Journal) NoteUnannounced(fd int) error {
	v, id, err := j.volumeOf(fd)
	name, _ := pathOf(fd) // as in NoteWrite
	j.writeOutside(name, v, opBlind, 0, 0)
	if err != nil || v.isKept(id, 0, ToEnd) {
		return err
	}
	return v.onOpen(fd, id, (*epoch).keepAll)
}

func (j *Journal) volumeOf(fd int) (*volume, fileID, error) {
	id, mount, err := identify(fd, "")
	if err != nil {
		return nil, id, err
	}
	i := slices.IndexFunc(j.volumes, func(v *volume) bool { return v.mount == mount && !v.logOnly })
	if i < 0 || id == nothing {
		return nil, id, ErrOutside
	}
	return j.volumes[i], id, nil
}

// isKept reports, without a file lock or a request to a server, whether a byte range of a file may
// be changed. It misses an epoch that only other nodes began, but the job never returns to such an
// epoch, and the previous one has the blocks.
func (v *volume) isKept(id fileID, at, n int64) bool {
	v.j.mu.RLock()
	defer v.j.mu.RUnlock()
	v.mu.Lock()
	defer v.mu.Unlock()
	if !v.isCurrent() {
		return false
	}
	if v.e == nil {
		return true
	}
	p := v.e.parts[id]
	if p == nil {
		return false
	}
	i, end := p.lacks(v.j.cfg.Block, at, n)
	return i == end
}

// onOpen calls keep for an open file if it is a file of the epoch, even if it has lost its name or
// was moved outside.
func (v *volume) onOpen(fd int, id fileID, keep func(e *epoch, s *spot) error) error {
	p, err := pathOf(fd)
	if err != nil {
		return err
	}
	s := &spot{dir: folder{fd: fd, id: id, path: p}, v: v}
	var asked *epoch // epoch in which we tried to note the file; a new one may begin at any time
	for {
		var without *epoch
		deferred := false
		err := v.change(func(e *epoch) error {
			if e == nil || !e.has(record(inodes, id)) {
				without, deferred = e, e != nil && (v.deferred[id] || e.has(record(holdings, id)))
				return nil
			}
			if v.remote {
				askAgain(unix.AT_FDCWD, p) // before it is opened again
			}
			return keep(e, s)
		})
		if err != nil || without == nil {
			return err
		}
		if without == asked {
			break
		}
		asked = without
		if err := v.j.noteNamed(fd, deferred); err != nil && !errors.Is(err, ErrOutside) && !vanished(err) {
			return err
		}
	}
	v.noteFormer(s)
	return v.change(func(e *epoch) error {
		if e == asked && !e.has(record(inodes, id)) {
			e.know(id, 0)
		}
		return nil
	})
}

// know starts caching which blocks of a file are kept. With very many files the cache is cleared.
func (e *epoch) know(id fileID, size int64) {
	if len(e.parts) >= 1<<16 {
		clear(e.parts)
	}
	e.parts[id] = &parts{size: size, kept: map[int64]uint64{}}
}

// keepAll keeps all of an open file.
//
// Expected errors: as keepContents.
func (e *epoch) keepAll(s *spot) error {
	f, err := look(s.dir.fd, "")
	if err == nil {
		err = e.keepContents(s, f, e.v.j.cfg.Largest)
	}
	if err == nil {
		e.know(s.dir.id, 0)
	}
	return err
}

// keepPart saves some of the blocks that hold a byte range of an open file, and reports whether all
// of them are kept now.
//
// Expected errors: as keepContents.
func (e *epoch) keepPart(s *spot, at, n int64) (done bool, err error) {
	id, cfg := s.dir.id, &e.v.j.cfg
	if e.parts[id] == nil {
		return false, e.meet(s)
	}
	p := e.parts[id]
	i, end := p.lacks(cfg.Block, at, n)
	if i == end {
		return true, nil
	}
	if !e.mustCopy(id) || (end-i-1)*cfg.Block > max(cfg.Largest, longestWrite) {
		return true, e.keepAll(s)
	}
	err = e.v.withRoom(func() (err error) {
		var next int64
		if next, err = e.copyBlocks(s, id, i, end); err == nil {
			for ; i < next; i++ {
				p.kept[i/64] |= 1 << (i % 64)
			}
		}
		return err
	})
	if err != nil {
		e.lose(id, s.path(), err)
	}
	return i == end, nil
}

// meet finds out how an open file is kept, before this node's first write to it.
//
// Expected errors: as keepContents.
func (e *epoch) meet(s *spot) error {
	f, err := look(s.dir.fd, "")
	if err == nil {
		err = e.keepAnnounced(s, f)
	}
	if err != nil {
		return err
	}
	var a attributes
	if f.is(unix.S_IFREG) && e.mustCopy(f.id) {
		if a, err = e.attributes(f.id); err != nil {
			e.lose(f.id, s.path(), err)
		}
	}
	e.know(s.dir.id, a.size)
	return nil
}

// keepAnnounced is keepContents for a file whose changes will be announced. A file with samples and
// no blocks has another writer, whose changes are not announced.
func (e *epoch) keepAnnounced(s *spot, f file) error {
	if !f.is(unix.S_IFREG) || !e.mustCopy(f.id) || e.has(record(blocks, f.id)) {
		return nil
	}
	if a, err := e.attributes(f.id); err != nil || a.size <= fewBlocks*e.v.j.cfg.Block || e.has(record(samples, f.id)) {
		return e.keepContents(s, f, e.v.j.cfg.Largest)
	}
	return e.keepInBlocks(s, f)
}

// needsBlocks reports whether the file system cannot share blocks between files. If it can,
// announcing writes gains nothing.
func (v *volume) needsBlocks() bool {
	if !v.clones && !v.cloneless {
		tmp := "trash/" + rand.Text()
		f, err := v.j.disk.create(v.place.fd, tmp, 0)
		if err != nil {
			return true
		}
		err = unix.IoctlFileClone(int(f.Fd()), int(v.count.Fd()))
		v.clones, v.cloneless = err == nil, err == unix.EOPNOTSUPP
		_ = f.Close()
		_ = v.j.disk.unlink(v.place.fd, tmp) // else it is swept
	}
	return v.cloneless || !v.clones
}

// Suspect looks for files that are kept in blocks, or not yet at all, but can be written unannounced,
// because a descriptor can be sent through a socket unnoticed. Back reports them. All processes of the node
// must be frozen; writers is called only when there are such files.
func (j *Journal) Suspect(writers func() []Writer) {
	defer j.standStill()()
	for _, v := range j.volumes {
		v.suspect(math.MaxUint64, writers)
	}
}

// suspect is Suspect for the newest epoch that is older than before.
func (v *volume) suspect(before job.Epoch, writers func() []Writer) {
	all, _ := v.epochs()
	if all = slices.DeleteFunc(all, func(n job.Epoch) bool { return n >= before }); len(all) == 0 {
		return
	}
	n := all[len(all)-1]
	if ids, _ := list(v.place.fd, epochName(n)+"/"+blocks); len(ids) == 0 && len(v.deferred) == 0 {
		return
	}
	e, err := v.open(n)
	if err != nil {
		return // then it cannot be played back either
	}
	defer e.close()
	for _, w := range writers() {
		if w.Append || w.Announced {
			continue
		}
		fd, err := unix.Open(w.File, unix.O_PATH|unix.O_CLOEXEC, 0)
		if err != nil {
			continue // it is closed, or removed by another node
		}
		id, mount, _ := identify(fd, "")
		if mount == v.mount && (e.has(record(blocks, id)) && e.mustCopy(id) && !e.hasAll(id) || v.deferred[id] && !e.has(record(inodes, id))) {
			name, _ := pathOf(fd)
			e.warn(id, name+" has a descriptor whose writes are not seen: what was changed through it stays")
		}
		_ = unix.Close(fd)
	}
}

package record

import (
	"errors"
	"math"
	"os"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel/filesys"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal/internal/access"
	"github.com/lampause/lampause/journal/internal/store"
	"github.com/lampause/lampause/journal/internal/vfs"
)

// As long as all changes to a large file are announced, only the changed blocks are kept. Before an
// unannounced change the whole file is copied in its current state; playback writes the blocks kept
// until then on top of that copy.

// ToEnd is the length of a change that reaches to the end of the file.
const ToEnd = math.MaxInt64

// longestWrite is what one call writes at most; write(2).
const longestWrite = 2 << 30

// parts is what this node knows of the blocks of a file, so that most writes need no look-up. Guarded by epoch.mu.
type parts struct {
	size         int64            // of the file at the epoch; 0 when nothing has to be kept
	kept         map[int64]uint64 // a bit for each block
	firstMissing int64            // all blocks before it are kept

	from, store *os.File // stay open on a volume that is alone; used under Epoch.LockFile
}

// lacks returns the blocks [i, end) that hold n bytes at offset at, without the leading blocks that
// are already kept.
func (p *parts) lacks(block, at, n int64) (i, end int64) {
	if n <= 0 || at < 0 || at >= p.size {
		return 0, 0
	}
	i, end = at/block, (at+min(n, p.size-at)-1)/block+1
	i = min(max(i, p.firstMissing), end)
	for i < end && p.has(i) {
		i++
	}
	return i, end
}

func (p *parts) has(i int64) bool { return p.kept[i/64]>>(i%64)&1 != 0 }

// add marks the blocks [i, end) as kept.
func (p *parts) add(i, end int64) {
	for ; i < end; i++ {
		p.kept[i/64] |= 1 << (i % 64)
	}
	for p.has(p.firstMissing) {
		p.firstMissing++
	}
}

// lacks is parts.lacks for a file. p is nil before this node's first write to it.
func (e *Epoch) lacks(id vfs.ID, at, n int64) (p *parts, i, end int64) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if p = e.parts[id]; p != nil {
		i, end = p.lacks(e.v.Store.Block, at, n)
	}
	return p, i, end
}

// know starts caching which blocks of a file are kept.
func (e *Epoch) know(id vfs.ID, size int64) {
	e.forgetParts(id)
	e.mu.Lock()
	defer e.mu.Unlock()
	e.parts[id] = &parts{size: size, kept: map[int64]uint64{}}
}

func (e *Epoch) forgetParts(id vfs.ID) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if p := e.parts[id]; p != nil {
		p.from.Close()
		p.store.Close()
		delete(e.parts, id)
	}
}

// IsNoted reports whether NoteWrite would have nothing to do, as for most writes after a file's first in an epoch. It
// needs no descriptor and no path: link is the program's descriptor in /proc. part tells which bytes are written, and
// is called only if that matters; if it fails, they may be any.
//
// It misses an epoch that only other nodes began, but the job never returns to such an epoch, and the previous one
// has the blocks.
//
// Expected errors: those of a look-up.
func (j *Recorder) IsNoted(link At, part func() (at, n int64, err error)) (bool, error) {
	who, err := filesys.Identify(link.Dir, link.Name, unix.AT_SYMLINK_FOLLOW)
	if err != nil {
		return false, err
	}
	j.mu.RLock()
	defer j.mu.RUnlock()
	noted := true
	for _, v := range j.Volumes {
		if !v.Store.Reaches(who.Mount) {
			continue
		}
		id := vfs.IDOf(who)
		if v.Store.IDs != nil {
			id = identifyBehind(v, link)
		}
		v.InEpoch(func(e *Epoch) {
			p, i, end := e.lacks(id, 0, ToEnd)
			if p != nil && i < end {
				at, n, unknown := part()
				if p, i, end = e.lacks(id, at, n); unknown != nil {
					p = nil
				}
			}
			noted = noted && p != nil && i == end
		})
	}
	return noted, nil
}

// identifyBehind returns the ID of the file that a link of /proc leads to.
func identifyBehind(v *Volume, link At) vfs.ID {
	fd, err := unix.Openat(link.Dir, link.Name, unix.O_PATH|unix.O_CLOEXEC, 0)
	if err != nil {
		return vfs.Nothing
	}
	defer unix.Close(fd)
	id, _, _ := v.Store.At(fd).Identify("") // nothing, then
	return id
}

// NoteWrite saves the epoch's contents of n bytes of the file behind a descriptor, before the
// program overwrites or truncates them.
//
// Expected errors: ErrOutside, and those of a look-up.
func (j *Recorder) NoteWrite(fd int, at, n int64) error {
	return j.onOpen(fd, func(e *Epoch, s *spot) error { return e.keepPart(s, at, n) })
}

// NoteUnannounced saves the whole file behind a descriptor whose changes will no longer be announced.
//
// Expected errors: as NoteWrite.
func (j *Recorder) NoteUnannounced(fd int) error { return j.onOpen(fd, (*Epoch).keepAll) }

// NoteDoubt has each rollback to the current epoch report that something may not go back.
func (j *Recorder) NoteDoubt(text string) {
	j.mu.RLock()
	defer j.mu.RUnlock()
	if len(j.Volumes) > 0 {
		j.Volumes[0].InEpoch(func(e *Epoch) { _ = e.Store.NoteDoubt(text) }) // a full disk is a finding of its own
	}
}

// onOpen calls keep for an open file if it is a file of the epoch, even if it has lost its name or
// was moved outside. The caller of keep has Epoch.LockFile.
func (j *Recorder) onOpen(fd int, keep func(e *Epoch, s *spot) error) error {
	j.mu.RLock()
	defer j.mu.RUnlock()
	_, mount, err := vfs.Identify(fd, "")
	if err != nil {
		return err
	}
	err = ErrOutside
	for _, v := range j.Volumes {
		if v.Store.Reaches(mount) && !v.Store.LogOnly {
			if err = v.onOpen(fd, j.classify, keep); err != nil {
				return err
			}
		}
	}
	return err
}

// ErrLeaseExpired says that this node has stalled for so long that others went on without it.
var ErrLeaseExpired = errors.New("a node stalled while it was saving the file, and its lease expired")

func (v *Volume) onOpen(fd int, classify func(*spot) error, keep func(e *Epoch, s *spot) error) (err error) {
	defer v.gate.Enter().Finish() // the write need not be waited for
	s := &spot{Entry: vfs.Entry{Dir: v.Store.At(fd)}, lent: true, v: v}
	if s.Dir.Path, err = vfs.PathOf(fd); err != nil {
		return err
	}
	if err := s.look(false); err != nil || s.File.ID == vfs.Nothing {
		return err
	}
	v.InEpoch(func(e *Epoch) {
		defer v.Late.changed(e)
		defer e.commit(s)
		if p, _, _ := e.lacks(s.File.ID, 0, 0); p == nil && !e.meet(s, classify) {
			return
		}
		unlock := e.Store.LockFile(s.File.ID, true)
		defer func() {
			if !unlock() && e.Store.HasBlocks(s.File.ID) { // this node may have saved what another had already overwritten
				e.Store.Lose(s.File.ID, s.Path(), ErrLeaseExpired)
			}
		}()
		err = keep(e, s)
	})
	if v.Store.Space.Added.IsNotable() {
		v.Store.Space.Ease()
	}
	return err
}

// meet precedes this node's first announced write to a file in the epoch, and reports whether it is a file of that.
func (e *Epoch) meet(s *spot, classify func(*spot) error) bool {
	id := s.File.ID
	watched := e.Watcher.Writing(string(id))
	if e.v.Store.Remote {
		vfs.AskAgain(unix.AT_FDCWD, s.Dir.Path) // before it is opened again
	}
	old := e.Store.Has(store.Record(store.Inodes, id))
	for again := !old; again; { // another node has begun the epoch alone. A record of a file without a name would make it seem old
		named, err := spotOf(s.Dir.FD)
		again = false
		if err == nil && named.Name != "" && classify(named) == nil && named.v == e.v && named.look(e.v.Store.Remote) == nil {
			again = named.File.ID != id || e.visit(named) != nil
			old = named.old
		}
		named.close()
	}
	if old && !watched {
		e.Watcher.Begin(s.watched(), "", s.File.Found(), access.Blind, false)
	}
	if !old {
		e.v.keepFormer(s)
		e.know(id, 0)
	}
	return old
}

// keepAll keeps all of an open file.
func (e *Epoch) keepAll(s *spot) (err error) {
	if s.File.Is(unix.S_IFREG) && e.Store.MustCopy(s.File.ID) {
		err = e.Store.KeepLocked(&s.Entry)
	}
	if err == nil {
		e.know(s.File.ID, 0)
	}
	return err
}

// runOfBlocks is how many blocks are saved together on a file server, where each turn costs many requests.
const runOfBlocks = 16

// keepPart saves the blocks that hold a byte range of an open file.
func (e *Epoch) keepPart(s *spot, at, n int64) error {
	id, block := s.File.ID, e.v.Store.Block
	p, i, end := e.lacks(id, at, n)
	if p == nil {
		if err := e.chooseHowToKeep(s); err != nil {
			return err
		}
		p, i, end = e.lacks(id, at, n)
	}
	if i == end {
		return nil
	}
	if (end-i-1)*block > max(e.v.Store.Largest, longestWrite) || !e.Store.MustCopy(id) {
		return e.keepAll(s)
	}
	if _, first, last := e.lacks(id, (i-1)*block, 1); e.v.Store.Remote && i > 0 && first == last { // the file is written from beginning to end
		end = max(end, min(i+runOfBlocks, (p.size-1)/block+1))
	}
	if err := e.v.Store.WithRoom(func() error { return e.copyBlocks(s, p, i, end) }); err != nil {
		e.Store.Lose(id, s.Path(), err)
		e.know(id, 0)
		return nil
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	p.add(i, end)
	return nil
}

// chooseHowToKeep copies a small file, and prepares the blocks of a large one. A file with samples and
// no blocks has another writer, whose changes are not announced.
func (e *Epoch) chooseHowToKeep(s *spot) error {
	id := s.File.ID
	a, err := e.Store.Attributes(id)
	if err != nil || !s.File.Is(unix.S_IFREG) || !e.Store.MustCopy(id) {
		return e.keepAll(s)
	}
	if !e.Store.Has(store.Record(store.Blocks, id)) {
		if a.Size <= FewBlocks*e.v.Store.Block || e.Store.Has(store.Record(store.Samples, id)) || e.Store.Shares(&s.Entry) {
			return e.keepAll(s)
		}
		if err := e.v.Store.WithRoom(func() error { return e.v.Store.Disk.Touch(e.Store.Dir.FD, store.Record(store.Blocks, id)) }); err != nil {
			e.Store.Lose(id, s.Path(), err)
			return e.keepAll(s)
		}
		e.Store.Sample(&s.Entry) // at a rollback, samples reveal unannounced changes
	}
	e.know(id, a.Size)
	return nil
}

// announce remembers until the next epoch that a file's contents depend on announced writes.
func (v *Volume) announce(id vfs.ID) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.announced == nil {
		v.announced = map[vfs.ID]bool{}
	}
	v.announced[id] = true
}

// Suspect looks for files that are kept in blocks, or not yet at all, but can be written unannounced,
// because a descriptor can be sent through a socket unnoticed. Back reports them. All processes of the node
// must be frozen; writers is called only when there are such files.
func (j *Recorder) Suspect(writers func() []Writer) {
	defer j.StandStill()()
	for _, v := range j.Volumes {
		v.suspect(math.MaxUint64, writers)
	}
}

// suspect is Suspect for the newest epoch that is older than before.
func (v *Volume) suspect(before job.Epoch, writers func() []Writer) {
	all, _ := v.Store.Epochs()
	if all = slices.DeleteFunc(all, func(n job.Epoch) bool { return n >= before }); len(all) == 0 {
		return
	}
	n := all[len(all)-1]
	if len(v.announced) == 0 && vfs.IsEmpty(v.Store.Place.FD, store.EpochName(n)+"/"+store.Blocks) {
		return
	}
	e, err := v.Store.Open(n)
	if err != nil {
		return // then it cannot be played back either
	}
	defer e.Close()
	for _, w := range writers() {
		if w.Append || w.Announced {
			continue
		}
		fd, err := unix.Open(w.File, unix.O_PATH|unix.O_CLOEXEC, 0)
		if err != nil {
			continue // it is closed, or removed by another node
		}
		id, mount, _ := v.Store.At(fd).Identify("")
		if v.Store.Reaches(mount) && (v.announced[id] || e.Has(store.Record(store.Blocks, id))) && e.MustCopy(id) && !e.HasAll(id) {
			name, _ := vfs.ReadLink(unix.AT_FDCWD, procfs.OwnFD(fd))
			e.Warn(id, name+" has a descriptor whose writes are not seen: what was changed through it stays")
		}
		_ = unix.Close(fd)
	}
}

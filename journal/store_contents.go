package journal

import (
	"crypto/rand"
	"errors"
	"os"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal/internal/gate"
)

// mustCopy reports whether a file of the epoch has contents that are kept nowhere.
func (e *diskEpoch) mustCopy(id fileID) bool {
	e.mu.Lock()
	lost := e.lost[id]
	e.mu.Unlock()
	if lost || !e.has(record(inodes, id)) || e.has(record(contents, id)) {
		return false
	}
	a, err := e.attributes(id)
	return (err != nil || a.size > 0) && !e.has(record(losses, id))
}

// lockFile makes others who save the same file wait: in this process, and with everywhere on all nodes.
func (e *diskEpoch) lockFile(id fileID, everywhere bool) gate.Unlock {
	e.mu.Lock()
	mu := e.saving[id]
	if mu == nil {
		mu = new(sync.Mutex)
		e.saving[id] = mu
	}
	e.mu.Unlock()
	mu.Lock()
	if !everywhere || e.v.alone {
		return func() bool { mu.Unlock(); return true }
	}
	release := e.contention().Lock(record(copying, id+".lock"), e.v.patience)
	return func() bool { defer mu.Unlock(); return release() }
}

// keepContents keeps what was in the file of an entry at the epoch, before that is changed. What was
// added since does not matter. A file that cannot be kept is reported.
//
// Expected errors: errMoved.
func (e *diskEpoch) keepContents(s *dirEntry) error {
	if !s.file.is(unix.S_IFREG) || !e.mustCopy(s.file.id) {
		return nil
	}
	large := s.file.takes() > e.v.quick
	defer e.lockFile(s.file.id, large)() // a small one costs less to copy twice
	if large && !e.mustCopy(s.file.id) {
		return nil
	}
	return e.keepLocked(s)
}

// keepLocked is keepContents for a caller that has Epoch.LockFile.
func (e *diskEpoch) keepLocked(s *dirEntry) error {
	err := e.v.withRoom(func() error { return e.copyFile(s, e.v.largest) })
	if err != nil && !errors.Is(err, errMoved) {
		if !e.has(record(contents, s.file.id)) { // else another call has copied it meanwhile, and may be changing it
			e.lose(s.file.id, s.path(), err)
		}
		return nil
	}
	return err
}

// shares keeps contents of any size where the file system can share blocks between files.
func (e *diskEpoch) shares(s *dirEntry) bool {
	return !e.v.cloneless.Load() && e.copyFile(s, -1) == nil
}

// openToKeep opens the file of an entry for reading, as the file server has it.
func (e *diskEpoch) openToKeep(s *dirEntry) (*os.File, error) {
	pinned, err := s.pin()
	if err != nil {
		return nil, err
	}
	defer pinned.close()
	f, err := e.v.disk.openToRead(in(pinned.fd, ""))
	if err == nil {
		e.v.forgetContents(f)
	}
	return f, err
}

// copyFile makes a copy, which appears in the journal when it is whole. It shares blocks if it can, and else copies up
// to most bytes.
func (e *diskEpoch) copyFile(s *dirEntry, most int64) error {
	a, err := e.attributes(s.file.id)
	if err != nil {
		return err
	}
	from, err := e.openToKeep(s)
	if err != nil {
		return err
	}
	defer from.Close()
	to, draft, err := e.draft()
	if err != nil {
		return err
	}
	used := min(a.size, s.file.takes())
	switch {
	case e.v.clone(to, from):
		used = 0
	case used > most:
		err = errors.New(job.SizeText(a.size) + " are too much to copy before a change in place")
	default:
		if err = e.v.space.affords(used); err == nil {
			err = copySparse(to, from, a.size)
		}
	}
	if err == nil {
		err = to.Truncate(a.size)
	}
	if err = errors.Join(err, to.Close()); err != nil { // closing sends it to a file server
		_ = e.v.disk.unlink(e.dir.fd, draft) // else it goes with the epoch
		return err
	}
	e.v.space.added.add(used, 1)
	e.copied.Add(used)
	return e.publish(draft, record(contents, s.file.id))
}

// clone makes a file share the blocks of another, and reports whether the file system can.
func (v *diskVolume) clone(to, from *os.File) bool {
	if v.cloneless.Load() {
		return false
	}
	err := unix.IoctlFileClone(int(to.Fd()), int(from.Fd()))
	v.cloneless.Store(errors.Is(err, unix.EOPNOTSUPP))
	return err == nil
}

// needsBlocks reports whether the file system cannot share blocks between files. If it can,
// announcing writes gains nothing.
func (v *diskVolume) needsBlocks() bool {
	if !v.clones.Load() && !v.cloneless.Load() {
		tmp := "trash/" + rand.Text()
		f, err := v.disk.create(v.place.fd, tmp, 0)
		if err != nil {
			return true
		}
		v.clones.Store(v.clone(f, v.count))
		_ = f.Close()
		_ = v.disk.unlink(v.place.fd, tmp) // else it is swept
	}
	return v.cloneless.Load() || !v.clones.Load()
}

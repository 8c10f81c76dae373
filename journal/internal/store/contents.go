package store

import (
	"crypto/rand"
	"errors"
	"os"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal/internal/gate"
	"github.com/lampause/lampause/journal/internal/vfs"
)

// MustCopy reports whether a file of the epoch has contents that are kept nowhere.
func (e *Epoch) MustCopy(id vfs.ID) bool {
	e.mu.Lock()
	lost := e.lost[id]
	e.mu.Unlock()
	if lost || !e.Has(Record(Inodes, id)) || e.Has(Record(Contents, id)) {
		return false
	}
	a, err := e.Attributes(id)
	return (err != nil || a.Size > 0) && !e.Has(Record(Losses, id))
}

// LockFile makes others who save the same file wait: in this process, and with everywhere on all nodes.
func (e *Epoch) LockFile(id vfs.ID, everywhere bool) gate.Unlock {
	e.mu.Lock()
	mu := e.saving[id]
	if mu == nil {
		mu = new(sync.Mutex)
		e.saving[id] = mu
	}
	e.mu.Unlock()
	mu.Lock()
	if !everywhere || e.Volume.Alone {
		return func() bool { mu.Unlock(); return true }
	}
	release := e.Contention().Lock(Record(Copying, id+".lock"), e.Volume.Patience)
	return func() bool { defer mu.Unlock(); return release() }
}

// KeepContents keeps what was in the file of an entry at the epoch, before that is changed. What was
// added since does not matter. A file that cannot be kept is reported.
//
// Expected errors: vfs.ErrMoved.
func (e *Epoch) KeepContents(s *vfs.Entry) error {
	if !s.File.Is(unix.S_IFREG) || !e.MustCopy(s.File.ID) {
		return nil
	}
	large := s.File.Takes() > e.Volume.Quick
	defer e.LockFile(s.File.ID, large)() // a small one costs less to copy twice
	if large && !e.MustCopy(s.File.ID) {
		return nil
	}
	return e.KeepLocked(s)
}

// KeepLocked is KeepContents for a caller that has Epoch.LockFile.
func (e *Epoch) KeepLocked(s *vfs.Entry) error {
	err := e.Volume.WithRoom(func() error { return e.CopyFile(s, e.Volume.Largest) })
	if err != nil && !errors.Is(err, vfs.ErrMoved) {
		if !e.Has(Record(Contents, s.File.ID)) { // else another call has copied it meanwhile, and may be changing it
			e.Lose(s.File.ID, s.Path(), err)
		}
		return nil
	}
	return err
}

// Shares keeps contents of any size where the file system can share blocks between files.
func (e *Epoch) Shares(s *vfs.Entry) bool {
	return !e.Volume.Cloneless.Load() && e.CopyFile(s, -1) == nil
}

// openToKeep opens the file of an entry for reading, as the file server has it.
func (e *Epoch) openToKeep(s *vfs.Entry) (*os.File, error) {
	pinned, err := s.Pin()
	if err != nil {
		return nil, err
	}
	defer pinned.Close()
	f, err := e.Volume.Disk.OpenToRead(vfs.PathIn(pinned.FD, ""))
	if err == nil {
		e.Volume.ForgetContents(f)
	}
	return f, err
}

// CopyFile makes a copy, which appears in the journal when it is whole. It shares blocks if it can, and else copies up
// to most bytes.
func (e *Epoch) CopyFile(s *vfs.Entry, most int64) error {
	a, err := e.Attributes(s.File.ID)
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
	used := min(a.Size, s.File.Takes())
	switch {
	case e.Volume.clone(to, from):
		used = 0
	case used > most:
		err = errors.New(job.SizeText(a.Size) + " are too much to copy before a change in place")
	default:
		if err = e.Volume.Space.Affords(used); err == nil {
			err = vfs.CopySparse(to, from, a.Size)
		}
	}
	if err == nil {
		err = to.Truncate(a.Size)
	}
	if err = errors.Join(err, to.Close()); err != nil { // closing sends it to a file server
		_ = e.Volume.Disk.Unlink(e.Dir.FD, draft) // else it goes with the epoch
		return err
	}
	e.Volume.Space.Added.Add(used, 1)
	e.Copied.Add(used)
	return e.publish(draft, Record(Contents, s.File.ID))
}

// clone makes a file share the blocks of another, and reports whether the file system can.
func (v *Volume) clone(to, from *os.File) bool {
	if v.Cloneless.Load() {
		return false
	}
	err := unix.IoctlFileClone(int(to.Fd()), int(from.Fd()))
	v.Cloneless.Store(errors.Is(err, unix.EOPNOTSUPP))
	return err == nil
}

// NeedsBlocks reports whether the file system cannot share blocks between files. If it can,
// announcing writes gains nothing.
func (v *Volume) NeedsBlocks() bool {
	if !v.clones.Load() && !v.Cloneless.Load() {
		tmp := "trash/" + rand.Text()
		f, err := v.Disk.Create(v.Place.FD, tmp, 0)
		if err != nil {
			return true
		}
		v.clones.Store(v.clone(f, v.Counter))
		_ = f.Close()
		_ = v.Disk.Unlink(v.Place.FD, tmp) // else it is swept
	}
	return v.Cloneless.Load() || !v.clones.Load()
}

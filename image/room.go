package image

import (
	"errors"
	"fmt"
	"os"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/filesys"
)

// DiskError says what is wrong with the disk of a directory of images, and what helps. It replaces
// the chain of failed steps, which means nothing to a user.
type DiskError struct {
	Dir string
	err error
}

// Error implements error.
func (e *DiskError) Error() string {
	switch {
	case errors.Is(e.err, errMemory):
		return fmt.Sprintf("%s is in memory, of which too little is left for checkpoints: ask for more, or set LAM_STATE_DIR to a directory on a disk", e.Dir)
	case errors.Is(e.err, unix.ENOSPC):
		return fmt.Sprintf("the disk with %s is too full for checkpoints: make room there", e.Dir)
	case errors.Is(e.err, unix.EDQUOT):
		return fmt.Sprintf("the quota for %s is too small for checkpoints: make room there", e.Dir)
	case errors.Is(e.err, unix.EROFS):
		return fmt.Sprintf("%s is read-only: no checkpoint can be stored there", e.Dir)
	}
	return fmt.Sprintf("the disk with %s has errors: no checkpoint can be stored there", e.Dir)
}

// Unwrap returns the error that caused it.
func (e *DiskError) Unwrap() error { return e.err }

// Explain returns a *DiskError for an err that a full or failing disk caused, and any other
// err as it is.
func (d *JobDir) Explain(err error) error {
	var call *kernel.Error
	if errors.As(err, &call) { // memory of a rank that could not be read
		return err
	}
	for _, no := range []unix.Errno{unix.ENOSPC, unix.EDQUOT, unix.EROFS, unix.EIO} {
		if errors.Is(err, no) {
			return &DiskError{Dir: d.Path(), err: err}
		}
	}
	return err
}

// lowWater is the room that images leave to the log, to users and to other programs, in
// bytes, on a disk of size bytes.
func lowWater(size uint64) uint64 { return min(size/20, 1<<30) }

// Memory reports how much memory is left before a process is killed for lack of it, and the total,
// in bytes. A batch job has less than its machine.
type Memory func() (left, size int64, err error)

// errMemory says that a file system in memory has no room, as memory is short.
var errMemory = fmt.Errorf("too little memory is left: %w", unix.ENOSPC)

// bound is one limit of what fits on a file system, in bytes.
type bound struct {
	free, size uint64
	full       error // the error when free is too small
}

// bounds lists the limits on the file system of f. An in-memory file system has no more room than
// the free memory, whatever size it reports; a file system without a size has no limit of its own.
//
// Expected errors: those of fstatfs(2) and of memory.
func bounds(f *os.File, memory Memory) ([]bound, error) {
	fs, err := filesys.StatFD(int(f.Fd()))
	if err != nil {
		return nil, fmt.Errorf("free space: %w", err)
	}
	var all []bound
	if memory != nil && fs.Kind.InMemory() {
		left, size, err := memory()
		if err != nil {
			return nil, fmt.Errorf("free memory, of which images take some here: %w", err)
		}
		all = append(all, bound{uint64(left), uint64(size), errMemory}) //nolint:gosec // positive
	}
	if fs.Size > 0 {
		all = append(all, bound{fs.Free, fs.Size, unix.ENOSPC})
	}
	return all, nil
}

// room refuses to write more bytes to the disk of f than lowWater allows.
//
// Expected errors: ENOSPC; those of bounds.
func room(f *os.File, more int64, memory Memory) error {
	all, err := bounds(f, memory)
	if err != nil {
		return err
	}
	for _, b := range all {
		if b.free < uint64(more)+lowWater(b.size) { //nolint:gosec // positive
			return fmt.Errorf("%d MB are free: %w", b.free>>20, b.full)
		}
	}
	return nil
}

// InMemory reports whether the directory is known to be on a file system in memory.
func (d *JobDir) InMemory() bool { return filesys.KindOf(int(d.dir.Fd())).InMemory() }

// Reserve announces how many bytes of pages will be written. On a file system in memory, it and every
// write fail unless Options.Memory has room for all that is still to come. So an image that cannot be
// completed does not fill the memory first, even if others are written at the same time. The size of
// compressed pages is not known ahead; they are checked write by write.
//
// Expected errors: ENOSPC; those of fstatfs(2) and of Options.Memory.
func (w *Writer) Reserve(bytes int64) error {
	if w.opts.Compression == CompressNone {
		w.due.Store(bytes)
	}
	return w.roomInMemory(0)
}

// roomInMemory checks that Options.Memory has room for a write of more bytes, and for those still to come.
func (w *Writer) roomInMemory(more int64) error {
	if w.opts.Memory == nil {
		return nil
	}
	need := uint64(more + max(0, w.due.Load())) //nolint:gosec // positive
	all, err := bounds(w.dir, w.opts.Memory)
	for _, b := range all {
		if free := b.free - min(b.free, lowWater(b.size)); errors.Is(b.full, errMemory) && free < need {
			return fmt.Errorf("the image is stored in memory, needs %d MB more and may take %d (use a directory on a disk): %w", need>>20, free>>20, b.full)
		}
	}
	return err
}

// Space is what a node has for images, in bytes.
type Space struct {
	Free uint64 // what images may still take: the rest is left to others
	Size uint64 // of the disk, or of memory if images are stored there; 0: no limit
}

// Space returns what images may still take in the store.
//
// Expected errors: those of fstatfs(2) and of memory.
func (s *Store) Space(memory Memory) (Space, error) {
	all, err := bounds(s.jobs, memory)
	var least Space
	for _, b := range all {
		if free := b.free - min(b.free, lowWater(b.size)); least.Size == 0 || free < least.Free {
			least = Space{Free: free, Size: b.size}
		}
	}
	return least, err
}

func noSpace(err error) bool { return errors.Is(err, unix.ENOSPC) || errors.Is(err, unix.EDQUOT) }

package image

import (
	"errors"
	"fmt"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel"
)

// DiskError says what is wrong with the disk of a directory of images, and what helps. It replaces
// the chain of failed steps, which means nothing to a user.
type DiskError struct {
	Dir    string
	option string // that chooses Dir; may be empty
	err    error
}

// Error implements error.
func (e *DiskError) Error() string {
	sizes, option := "", ""
	if s, ok := errors.AsType[*shortage](e.err); ok {
		sizes = " (" + s.text + ")"
	}
	if e.option != "" {
		option = " with " + e.option
	}
	switch {
	case errors.Is(e.err, errMemory):
		return fmt.Sprintf("%s is in memory, of which too little is left for checkpoints%s: ask for more, or choose a directory on a disk%s", e.Dir, sizes, option)
	case errors.Is(e.err, unix.ENOSPC):
		return fmt.Sprintf("the disk with %s is too full for checkpoints%s: make room there, or choose another directory%s", e.Dir, sizes, option)
	case errors.Is(e.err, unix.EDQUOT):
		return fmt.Sprintf("the quota for %s is too small for checkpoints%s: make room there, or choose another directory%s", e.Dir, sizes, option)
	case errors.Is(e.err, unix.EROFS):
		return fmt.Sprintf("%s is read-only: no checkpoint can be stored there", e.Dir)
	}
	return fmt.Sprintf("the disk with %s has errors: no checkpoint can be stored there", e.Dir)
}

// Unwrap returns the error that caused it.
func (e *DiskError) Unwrap() error { return e.err }

// Explain returns a *DiskError for an err that a full or failing disk caused, and any other
// err as it is. The directory is that of a node.
func (d *JobDir) Explain(err error) error { return d.explain(err, "LAM_STATE_DIR") }

// ExplainFull is Explain for a lack of room alone, in a directory that the user chooses with option. Without one,
// the message ends where the caller can add it.
func (d *JobDir) ExplainFull(err error, option string) error {
	if !noSpace(err) {
		return err
	}
	return d.explain(err, option)
}

func (d *JobDir) explain(err error, option string) error {
	var call *kernel.Error
	if errors.As(err, &call) { // memory of a rank that could not be read
		return err
	}
	for _, no := range []unix.Errno{unix.ENOSPC, unix.EDQUOT, unix.EROFS, unix.EIO} {
		if errors.Is(err, no) {
			return &DiskError{Dir: d.Path(), option: option, err: err}
		}
	}
	return err
}

func noSpace(err error) bool { return errors.Is(err, unix.ENOSPC) || errors.Is(err, unix.EDQUOT) }

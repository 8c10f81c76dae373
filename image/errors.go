package image

import (
	"errors"
	"io/fs"
)

// The ways in which an image is refused. Errors of this package wrap one of
// them or an error of the operating system.
var (
	// ErrCorrupt: the bytes are not those that were written, or they belong
	// to another job, epoch, pod or process.
	ErrCorrupt = errors.New("corrupt image")
	// ErrIncomplete: a file, process or rank is missing.
	ErrIncomplete = errors.New("incomplete image")
	// ErrMismatch: the image is sound, but this host, user or file tree is
	// not the one it needs.
	ErrMismatch = errors.New("image does not fit here")
	// ErrVersion: the image has a version of the format, or a part, that this program does not know.
	ErrVersion = errors.New("image of another format version")
	// ErrExists: there is an image of that pod and epoch already.
	ErrExists = errors.New("image exists")
	// ErrEpochUsed: that epoch or a later one was removed before, and numbers are
	// never used again.
	ErrEpochUsed = errors.New("epoch number was used before")
	// ErrNotCommitted: the epoch has no COMMITTED record.
	ErrNotCommitted = errors.New("epoch is not committed")
)

// IsDamage reports whether an error of opening or verifying an image says that
// its bytes are not those that were written, or not there. Other errors, such as
// too many open files, say nothing about the image. An image of another version is not damaged.
func IsDamage(err error) bool {
	return errors.Is(err, ErrCorrupt) || errors.Is(err, ErrIncomplete) || errors.Is(err, fs.ErrNotExist)
}

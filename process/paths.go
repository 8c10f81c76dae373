package process

import (
	"errors"
	"fmt"
	"os"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/job"
)

// ErrReplaced means that a path leads to a different file than at the epoch, which we have no right
// to change.
var ErrReplaced = errors.New("it is another file than at the checkpoint, and stays as it is")

// OpenNoted opens a file of the tree root by the path that the checkpoint noted. That path had no
// symbolic link in it, so one that is there now was put there later and is not followed.
//
// Expected errors: those of openat2(2); ELOOP comes with image.ErrMismatch.
func OpenNoted(root, path string, flags int, mode uint32) (int, error) {
	fd, err := image.OpenPath(root, path, flags, mode)
	if errors.Is(err, unix.ELOOP) {
		err = fmt.Errorf("%w: a symbolic link stands in its path, which was not there at the checkpoint: %w", image.ErrMismatch, err)
	}
	if err != nil {
		return -1, &os.PathError{Op: "open", Path: path, Err: err}
	}
	return fd, nil
}

// OpenSame opens the very file that f describes on this machine, by its path in the tree root.
//
// Expected errors: ErrReplaced, those of OpenNoted.
func OpenSame(root string, f *image.FileState, flags int) (int, error) {
	return openChecked(root, f.Path, flags, func(fd int) error { return checkSame(fd, f) })
}

// open opens the file of description id by its path. Devices and FIFOs have no other identity.
func (x *Descriptions) open(id, flags int) (int, error) {
	d := &x.Want[id-1]
	return openChecked(x.Root, d.Path, flags, func(fd int) error {
		switch f := d.File; {
		case f == nil:
		case x.undone(d.Path): // it may have been created anew
			if x.NowIs == nil {
				break
			}
			if err := checkSame(fd, f); err != nil && !Recreated(d, self(fd)) {
				return err
			}
			return x.NowIs(d, self(fd))
		case x.NowIs != nil:
			return checkSame(fd, f)
		case f.Mode&unix.S_IFMT == unix.S_IFREG && flags&unix.O_ACCMODE != unix.O_RDONLY && x.Files != job.FilesSeek && x.Files != job.FilesVerify:
			return checkCopy(fd, f)
		}
		return nil
	})
}

// Recreated reports whether the file at path, which is not the one that d had, can be what a rollback of files has
// made in its place. Otherwise somebody has replaced an input, which must not be read at the old offset.
func Recreated(d *image.Description, path string) bool {
	f := d.File
	if f.Mode&unix.S_IFMT != unix.S_IFREG || d.Flags&unix.O_ACCMODE == unix.O_WRONLY || f.Written == 0 { // older images have no time
		return true
	}
	var st unix.Stat_t
	return unix.Stat(path, &st) == nil && (f.SameVersion(&st) || f.Size == 0 && st.Size == 0)
}

// find opens path as with O_PATH. A link is not followed.
func (x *Descriptions) find(path string) (int, error) {
	return OpenNoted(x.Root, path, unix.O_PATH|unix.O_NOFOLLOW, 0)
}

func (x *Descriptions) undone(path string) bool { return x.Undone != nil && x.Undone(path) }

func openChecked(root, path string, flags int, check func(fd int) error) (int, error) {
	fd, err := OpenNoted(root, path, flags|unix.O_NOCTTY, 0)
	if err != nil {
		return -1, err
	}
	if err := check(fd); err != nil {
		return -1, errors.Join(err, unix.Close(fd))
	}
	return fd, nil
}

func checkSame(fd int, f *image.FileState) error {
	same, err := f.IsAt(self(fd))
	if err == nil && !same {
		return fmt.Errorf("%w: %w", image.ErrMismatch, ErrReplaced)
	}
	return err
}

// checkCopy refuses a file that is provably neither the one that the program had nor a copy of it: a
// restart must not change its length. On another device nothing can be proved.
func checkCopy(fd int, f *image.FileState) error {
	var st unix.Stat_t
	if err := unix.Fstat(fd, &st); err != nil || st.Dev != f.Dev {
		return err
	}
	other := checkSame(fd, f)
	if !errors.Is(other, ErrReplaced) || f.Stamp == nil || !f.Stamp.Summed || st.Size < f.Size {
		return other
	}
	again, err := os.Open(self(fd))
	if err != nil {
		return fmt.Errorf("compare contents: %w", err)
	}
	defer again.Close() //nolint:errcheck // read only
	sum, err := image.SumFile(int(again.Fd()), f.Size, false)
	if err != nil || sum == f.Stamp.Sum {
		return err
	}
	return other
}

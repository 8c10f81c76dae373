package migrate

import (
	"errors"
	"fmt"
	"os"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
)

// openPath opens a file of the pod by the path that the checkpoint noted. That
// path had no symbolic link in it, so one that is there now was put there later
// and is not followed. The descriptor is used as it is, not through the runtime's
// poller.
func (b *builder) openPath(path string, flags int, mode uint32) (int, error) {
	fd, err := image.OpenPath(b.root, path, flags, mode)
	if errors.Is(err, unix.ELOOP) {
		err = fmt.Errorf("%w: a symbolic link stands in its path, which was not there at the checkpoint", image.ErrMismatch)
	}
	if err != nil {
		return -1, &os.PathError{Op: "open", Path: path, Err: err}
	}
	return fd, nil
}

// checkSame refuses a file that is provably neither the one that the program had nor a copy of it: we
// must not change its length.
func checkSame(fd int, f *image.FileState) error {
	var st unix.Stat_t
	if err := unix.Fstat(fd, &st); err != nil || st.Dev != f.Dev {
		return err
	}
	if same, err := f.IsAt(fmt.Sprintf("/proc/self/fd/%d", fd)); same || err != nil {
		return err
	}
	if f.Stamp != nil && f.Stamp.Summed && st.Size >= f.Size {
		again, err := os.Open(fmt.Sprintf("/proc/self/fd/%d", fd))
		if err != nil {
			return fmt.Errorf("compare contents: %w", err)
		}
		defer again.Close() //nolint:errcheck // read only
		sum, err := image.SumFile(int(again.Fd()), f.Size, false)
		if err != nil || sum == f.Stamp.Sum {
			return err
		}
	}
	return fmt.Errorf("%w: %s is another file than at the checkpoint, and stays as it is", image.ErrMismatch, f.Path)
}

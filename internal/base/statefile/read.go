package statefile

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"syscall"

	"github.com/lampause/lampause/job"
)

// Limits for Read, in bytes.
const (
	Small = 1 << 20   // a name, a list of hosts, some settings
	Large = 256 << 20 // records that grow with a job
)

var errNotRegular = errors.New("not a regular file")

// Read is os.ReadFile for a name under which there may be anything. It neither waits for a FIFO nor reads a device.
//
// Expected errors: *fs.PathError, also for what is not a regular file of at most limit bytes.
func Read(path string, limit int64) ([]byte, error) {
	f, err := Open(path, os.O_RDONLY, limit)
	if err != nil {
		return nil, err
	}
	defer func() { _ = f.Close() }() // read only
	// Files in /proc have no size.
	return io.ReadAll(io.LimitReader(f, limit))
}

// Open opens what Read would read. A new file gets the mode 0600.
//
// Expected errors: as Read.
func Open(path string, flags int, limit int64) (*os.File, error) {
	f, err := os.OpenFile(path, flags|syscall.O_NONBLOCK, 0o600) //nolint:gosec // the caller's choice
	if errors.Is(err, syscall.EWOULDBLOCK) {                     // a regular file with a lease
		f, err = os.OpenFile(path, flags, 0o600) //nolint:gosec // likewise
	}
	if err != nil {
		return nil, err
	}
	st, err := f.Stat()
	switch {
	case err != nil:
	case !st.Mode().IsRegular():
		err = &fs.PathError{Op: "read", Path: path, Err: errNotRegular}
	case st.Size() > limit:
		err = &fs.PathError{Op: "read", Path: path, Err: fmt.Errorf("larger than %s; check that this is the right file", job.SizeText(limit))}
	default:
		return f, nil
	}
	return nil, errors.Join(err, f.Close())
}

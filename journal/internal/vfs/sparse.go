package vfs

import (
	"bytes"
	"errors"
	"io"
	"os"

	"github.com/lampause/lampause/internal/base/progress"
	"github.com/lampause/lampause/internal/kernel/filesys"
)

// copyPiece is how many bytes are copied between reports of progress.
const copyPiece = 32 << 20

// CopySparse copies the first bytes of a file into an empty one, and leaves holes.
func CopySparse(to, from *os.File, size int64) error {
	return filesys.EachExtent(int(from.Fd()), 0, size, func(at, end int64) error {
		if _, err := from.Seek(at, io.SeekStart); err != nil {
			return err
		}
		if _, err := to.Seek(at, io.SeekStart); err != nil {
			return err
		}
		for ; at < end; at += copyPiece {
			if _, err := io.Copy(to, io.LimitReader(from, min(copyPiece, end-at))); err != nil { // copy_file_range, where it can
				return err
			}
			progress.Made()
		}
		return nil
	})
}

// CopyDiffering copies the first bytes of a file over another one. It writes only what differs, to
// save disk I/O.
func CopyDiffering(to, from *os.File, size int64) error {
	a, b := make([]byte, 1<<18), make([]byte, 1<<18)
	var done int64
	zeroUpTo := func(at int64) error {
		if at == done {
			return nil
		}
		return filesys.ZeroRange(int(to.Fd()), done, at)
	}
	err := filesys.EachExtent(int(from.Fd()), 0, size, func(at, end int64) error {
		if err := zeroUpTo(at); err != nil {
			return err
		}
		done = end
		for at < end {
			n, err := from.ReadAt(a[:min(int64(len(a)), end-at)], at)
			if n == 0 {
				return err
			}
			m, err := to.ReadAt(b[:n], at)
			if err != nil && !errors.Is(err, io.EOF) {
				return err
			}
			if m < n || !bytes.Equal(a[:n], b[:n]) {
				if _, err := to.WriteAt(a[:n], at); err != nil {
					return err
				}
			}
			at += int64(n)
			progress.Made()
		}
		return nil
	})
	if err != nil {
		return err
	}
	return zeroUpTo(size)
}

// ReadPadded fills b, with zeros past the end of the file.
func ReadPadded(f *os.File, b []byte, at int64) error {
	n, err := f.ReadAt(b, at)
	clear(b[n:])
	if errors.Is(err, io.EOF) {
		return nil
	}
	return err
}

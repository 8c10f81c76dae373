package journal

import (
	"bytes"
	"errors"
	"io"
	"os"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel"
)

// extents goes through the first bytes of a file: data, and the holes between.
func extents(f *os.File, size int64, data, hole func(at, end int64) error) error {
	for at := int64(0); at < size; {
		begin, err := f.Seek(at, unix.SEEK_DATA)
		if errors.Is(err, unix.ENXIO) {
			begin, err = size, nil // a hole up to the end
		}
		if err != nil {
			return err
		}
		if begin = min(begin, size); begin > at {
			if err := hole(at, begin); err != nil {
				return err
			}
		}
		if begin == size {
			return nil
		}
		end, err := f.Seek(begin, unix.SEEK_HOLE)
		if err != nil {
			return err
		}
		at = min(end, size)
		if err := data(begin, at); err != nil {
			return err
		}
	}
	return nil
}

// copySparse copies the first bytes of a file into an empty one, and leaves holes.
func copySparse(to, from *os.File, size int64) error {
	return extents(from, size, func(at, end int64) error {
		if _, err := from.Seek(at, io.SeekStart); err != nil {
			return err
		}
		if _, err := to.Seek(at, io.SeekStart); err != nil {
			return err
		}
		_, err := io.Copy(to, io.LimitReader(from, end-at)) // copy_file_range, where it can
		return err
	}, func(int64, int64) error { return nil })
}

// copyDiffering copies the first bytes of a file over another one. It writes only what differs, to
// save disk I/O.
func copyDiffering(to, from *os.File, size int64) error {
	a, b := make([]byte, 1<<18), make([]byte, 1<<18)
	return extents(from, size, func(at, end int64) error {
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
		}
		return nil
	}, func(at, end int64) error { return kernel.ZeroRange(int(to.Fd()), at, end) })
}

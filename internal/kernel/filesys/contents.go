package filesys

import (
	"errors"
	"fmt"
	"io"
	"os"

	"golang.org/x/sys/unix"
)

// OpenToRead opens a file that its owner may have no right to read: then it grants that right for a
// moment, through chmod. An error is an errno.
func OpenToRead(name string, chmod func(name string, mode uint32) error) (*os.File, error) {
	const flags = os.O_RDONLY | unix.O_CLOEXEC | unix.O_NONBLOCK
	open := func() (int, error) { return unix.Open(name, flags, 0) }
	fd, err := uninterrupted(open)
	if errors.Is(err, unix.EACCES) {
		var st unix.Stat_t
		if err := unix.Stat(name, &st); err != nil {
			return nil, err
		}
		if chmod(name, st.Mode&0o7777|0o400) == nil {
			fd, err = uninterrupted(open)
			_ = chmod(name, st.Mode&0o7777) // it was allowed a moment ago
		}
	}
	if err != nil {
		return nil, err
	}
	return os.NewFile(uintptr(fd), name), nil
}

// uninterrupted repeats a call after EINTR, which FUSE and SMB return in spite of SA_RESTART.
func uninterrupted[T any](call func() (T, error)) (T, error) {
	for {
		if v, err := call(); !errors.Is(err, unix.EINTR) {
			return v, err
		}
	}
}

// EachExtent calls fn for the parts of a file between at and end that are not holes, in ascending
// order. It moves the file offset, and so may fn.
//
// Expected errors: those of lseek(2) and of fn.
func EachExtent(fd int, at, end int64, fn func(at, end int64) error) error {
	for at < end {
		data, err := uninterrupted(func() (int64, error) { return unix.Seek(fd, at, unix.SEEK_DATA) })
		if errors.Is(err, unix.ENXIO) || err == nil && data >= end { // only a hole follows
			break
		}
		if err == nil {
			at, err = uninterrupted(func() (int64, error) { return unix.Seek(fd, data, unix.SEEK_HOLE) })
		}
		if err != nil {
			return fmt.Errorf("seek data: %w", err)
		}
		if err := fn(data, min(at, end)); err != nil {
			return err
		}
	}
	return nil
}

// ZeroRange makes the bytes from at to end of a file read as zero. It punches a hole, or overwrites the data
// on file systems that cannot, such as Lustre on ZFS and NFS before 4.2. Length and offset stay as they are.
//
// Expected errors: those of fallocate(2), lseek(2) and pwrite(2).
func ZeroRange(fd int, at, end int64) error {
	err := unix.Fallocate(fd, unix.FALLOC_FL_PUNCH_HOLE|unix.FALLOC_FL_KEEP_SIZE, at, end-at)
	if !errors.Is(err, unix.EOPNOTSUPP) {
		return err
	}
	offset, err := unix.Seek(fd, 0, io.SeekCurrent)
	if err != nil {
		return err
	}
	err = overwriteData(fd, at, end)
	_, seekErr := unix.Seek(fd, offset, io.SeekStart)
	return errors.Join(err, seekErr)
}

// overwriteData writes zeros over what is not a hole already.
func overwriteData(fd int, at, end int64) error {
	zeros := make([]byte, min(end-at, 1<<18))
	return EachExtent(fd, at, end, func(at, end int64) error {
		for at < end {
			n, err := unix.Pwrite(fd, zeros[:min(int64(len(zeros)), end-at)], at)
			if err != nil {
				return err
			}
			at += int64(n)
		}
		return nil
	})
}

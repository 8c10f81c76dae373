package kernel

import (
	"errors"
	"io"

	"golang.org/x/sys/unix"
)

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
	for at < end {
		data, err := unix.Seek(fd, at, unix.SEEK_DATA)
		if errors.Is(err, unix.ENXIO) {
			return nil
		}
		if err != nil {
			return err
		}
		hole, err := unix.Seek(fd, data, unix.SEEK_HOLE)
		if err != nil {
			return err
		}
		for at = data; at < min(hole, end); {
			n, err := unix.Pwrite(fd, zeros[:min(int64(len(zeros)), hole-at, end-at)], at)
			if err != nil {
				return err
			}
			at += int64(n)
		}
	}
	return nil
}

// Package filever says whether a file has changed. Callers store versions in forms of their own, and decide what
// follows from a verdict.
package filever

import (
	"errors"
	"os"
	"syscall"
)

// Verdict is what has happened to a file.
type Verdict int

// The verdicts.
const (
	Unknown Verdict = iota // never to be taken for Same
	Same
	Appended
	Changed
	Gone
)

// Version is a state of a file.
type Version struct {
	Size, Mtime int64  // bytes; nanoseconds
	Sum         string // of as many bytes as the earlier version has; may be ""
	Whole       bool   // in the earlier version: Sum covers every byte, so Mtime does not matter
	Err         error  // why the file could not be examined
}

// Compare says what has happened between two versions, whose sums are of one kind.
func Compare(then, now Version) Verdict {
	switch {
	case errors.Is(now.Err, os.ErrNotExist), errors.Is(now.Err, syscall.ENOTDIR):
		return Gone
	case then.Err != nil, now.Err != nil:
		return Unknown
	case now.Size < then.Size, now.Sum != then.Sum:
		return Changed
	case now.Size > then.Size && (then.Whole || then.Sum != ""):
		return Appended
	case now.Size == then.Size && (then.Whole || now.Mtime == then.Mtime):
		return Same
	}
	return Unknown
}

// Open opens a regular file. Anything else counts as missing: opening it may block, or have effects.
func Open(path string) (*os.File, error) {
	if st, err := os.Stat(path); err == nil && !st.Mode().IsRegular() {
		return nil, os.ErrNotExist
	}
	return os.OpenFile(path, os.O_RDONLY|syscall.O_NONBLOCK, 0) // without waiting for the holder of a lease
}

// At is Of for the file at a path.
func At(path string, size int64, sum func(*os.File, int64) (string, error)) Version {
	f, err := Open(path)
	if err != nil {
		return Version{Err: err}
	}
	defer f.Close()
	return Of(f, size, sum)
}

// Of returns the version of a regular file, with the sum of its first size bytes if it has that many.
func Of(f *os.File, size int64, sum func(*os.File, int64) (string, error)) Version {
	st, err := f.Stat() // NFS has asked its server at the open
	if err != nil || !st.Mode().IsRegular() {
		return Version{Err: errors.Join(err, os.ErrInvalid)}
	}
	v := Version{Size: st.Size(), Mtime: st.ModTime().UnixNano()}
	if v.Size >= size {
		v.Sum, v.Err = sum(f, size)
	}
	return v
}

package image

import (
	"context"
	"errors"
	"io"
	"os"

	"golang.org/x/sys/unix"
)

// Images are large and seldom read. In the page cache each of their pages is taken from memory that
// the ranks might use, cleared, filled, and freed an epoch later; a virtual machine may first have
// to get it from its host. All of that runs on the ranks' cores. With O_DIRECT the disk reads the
// bytes from memory that already exists.

// directFile is a file that is read or written past the page cache, as long as the file
// system and the alignment of the memory allow it.
type directFile struct {
	*os.File
	on bool
}

// direct switches O_DIRECT. A file system that cannot do it stays buffered.
func (f *directFile) direct(on bool) {
	f.on = false
	flags, err := unix.FcntlInt(f.Fd(), unix.F_GETFL, 0)
	if err != nil {
		return
	}
	flags &^= unix.O_DIRECT
	if on {
		flags |= unix.O_DIRECT
	}
	_, err = unix.FcntlInt(f.Fd(), unix.F_SETFL, flags)
	f.on = on && err == nil
}

// refused reports whether err means that the kernel refused a direct transfer, as it does for the
// last bytes of a file. The caller then repeats the call: the file is buffered from now on.
func (f *directFile) refused(err error) bool {
	if !f.on || !errors.Is(err, unix.EINVAL) {
		return false
	}
	f.direct(false)
	return true
}

// Read implements io.Reader.
func (f *directFile) Read(b []byte) (int, error) {
	n, err := f.File.Read(b)
	if f.refused(err) {
		return f.File.Read(b)
	}
	return n, err
}

// Write implements io.Writer.
func (f *directFile) Write(b []byte) (int, error) {
	n, err := f.File.Write(b)
	if f.refused(err) {
		more, err := f.File.Write(b[n:])
		return n + more, err
	}
	return n, err
}

// Send writes a file of JobDir.OpenFile to w, and leaves nothing of it in the page cache.
//
// Expected errors: those of the file system and of w.
func Send(w io.Writer, file *os.File) error {
	st, err := file.Stat()
	if err != nil {
		return err
	}
	f := directFile{File: file}
	f.direct(true)
	return relayAll(context.Background(), &f, st.Size(), writeTo(w))
}

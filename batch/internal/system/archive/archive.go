// Package archive stores a directory tree in one tar file, and makes a tree equal to such a file again.
package archive

import (
	"archive/tar"
	"bufio"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
)

// Tree is a directory that no process changes meanwhile. Names are relative to it.
type Tree struct {
	Dir string
	// Skip reports whether an entry is neither stored nor removed.
	Skip func(name string) bool
	// KeepTime are files that keep their modification time if Restore finds the right contents.
	KeepTime []string
}

const (
	chunkBytes = 256 << 10
	lastEntry  = "./" // shows that the archive is whole: package tar accepts one that ends between entries
)

// walk visits the entries that are not skipped, each directory before its contents.
func (t Tree) walk(visit func(name string, e fs.DirEntry) error) error {
	return filepath.WalkDir(t.Dir, func(path string, e fs.DirEntry, err error) error {
		if err != nil || path == t.Dir {
			return err
		}
		switch name := path[len(t.Dir)+1:]; {
		case !t.Skip(name):
			return visit(name, e)
		case e.IsDir():
			return fs.SkipDir
		}
		return nil
	})
}

// Write stores the tree at path, with links, modes and modification times. It leaves out sockets.
func (t Tree) Write(path string) error {
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	buffer := bufio.NewWriterSize(f, chunkBytes)
	w, names := tar.NewWriter(buffer), map[[2]uint64]string{}
	err = t.walk(func(name string, e fs.DirEntry) error {
		info, err := e.Info()
		if err != nil || info.Mode()&fs.ModeSocket != 0 {
			return err
		}
		return t.writeEntry(w, name, info, names)
	})
	if err == nil {
		err = errors.Join(w.WriteHeader(&tar.Header{Name: lastEntry, Typeflag: tar.TypeDir, Mode: 0o700}), w.Close(), buffer.Flush())
	}
	return errors.Join(err, f.Close())
}

// writeEntry stores one entry. names has the first name of each file, by device and inode.
func (t Tree) writeEntry(w *tar.Writer, name string, info fs.FileInfo, names map[[2]uint64]string) error {
	path := filepath.Join(t.Dir, name)
	h, err := tar.FileInfoHeader(info, "")
	if err == nil && h.Typeflag == tar.TypeSymlink {
		h.Linkname, err = os.Readlink(path)
	}
	if err != nil {
		return err
	}
	h.Name, h.Format = name, tar.FormatPAX // for nanoseconds
	if st, ok := info.Sys().(*syscall.Stat_t); ok && h.Typeflag == tar.TypeReg && st.Nlink > 1 {
		if id := [2]uint64{st.Dev, st.Ino}; names[id] != "" {
			h.Typeflag, h.Linkname, h.Size = tar.TypeLink, names[id], 0
		} else {
			names[id] = name
		}
	}
	if err := w.WriteHeader(h); err != nil || h.Size == 0 {
		return err
	}
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer f.Close()
	_, err = io.Copy(w, f)
	return err
}

package archive

import (
	"archive/tar"
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"syscall"
)

// Restore makes the tree equal to the archive at path. Files and directories that exist are changed in place,
// as they may be open or mounted. If the archive is incomplete, nothing is changed.
func (t Tree) Restore(path string) error {
	stored := map[string]*tar.Header{}
	if err := each(path, func(h *tar.Header, _ io.Reader) error { stored[h.Name] = h; return nil }); err != nil {
		return err
	}
	root, err := os.OpenRoot(t.Dir)
	if err != nil {
		return err
	}
	defer func() { _ = root.Close() }() // only a handle
	if err := t.prune(root, stored); err != nil {
		return err
	}
	var dirs []*tar.Header
	r := restorer{t, root, make([]byte, chunkBytes), make([]byte, chunkBytes)}
	err = each(path, func(h *tar.Header, contents io.Reader) error {
		if h.Typeflag == tar.TypeDir {
			dirs = append(dirs, h)
		}
		return r.entry(h, contents)
	})
	for _, h := range slices.Backward(dirs) {
		err = errors.Join(err, root.Chtimes(h.Name, h.AccessTime, h.ModTime), root.Chmod(h.Name, h.FileInfo().Mode()))
	}
	return err
}

// Has reports whether the archive at path has an entry.
func Has(path, name string) (found bool, err error) {
	err = each(path, func(h *tar.Header, _ io.Reader) error { found = found || h.Name == name; return nil })
	return found, err
}

// each visits the entries of an archive.
func each(path string, visit func(*tar.Header, io.Reader) error) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer f.Close()
	for r := tar.NewReader(f); ; {
		h, err := r.Next()
		if err != nil {
			return fmt.Errorf("the archive is incomplete or damaged: %w", err)
		}
		if h.Name == lastEntry {
			return nil
		}
		if err := visit(h, r); err != nil {
			return err
		}
	}
}

// prune removes all but the directories and the singly linked files that are stored, and makes those writable.
func (t Tree) prune(root *os.Root, stored map[string]*tar.Header) error {
	var extra []string
	err := t.walk(func(name string, e fs.DirEntry) error {
		info, err := e.Info()
		if err != nil {
			return err
		}
		st, _ := info.Sys().(*syscall.Stat_t)
		h := stored[name]
		stays := h != nil && (e.IsDir() && h.Typeflag == tar.TypeDir || e.Type().IsRegular() && h.Typeflag == tar.TypeReg && st.Nlink == 1)
		if !stays {
			extra = append(extra, name)
		}
		if stays || e.IsDir() {
			return root.Chmod(name, 0o700)
		}
		return nil
	})
	for _, name := range slices.Backward(extra) {
		err = errors.Join(err, root.Remove(name))
	}
	return err
}

type restorer struct {
	Tree
	root       *os.Root
	want, have []byte
}

func (r *restorer) entry(h *tar.Header, contents io.Reader) error {
	switch h.Typeflag {
	case tar.TypeDir:
		return r.root.MkdirAll(h.Name, 0o700)
	case tar.TypeSymlink:
		return r.root.Symlink(h.Linkname, h.Name)
	case tar.TypeLink:
		return r.root.Link(h.Linkname, h.Name)
	case tar.TypeFifo:
		dir, err := r.root.Open(filepath.Dir(h.Name))
		if err != nil {
			return err
		}
		defer dir.Close()
		return errors.Join(syscall.Mknodat(int(dir.Fd()), filepath.Base(h.Name), syscall.S_IFIFO, 0), r.root.Chmod(h.Name, h.FileInfo().Mode()))
	}
	f, err := r.root.OpenFile(h.Name, os.O_RDWR|os.O_CREATE, 0o600)
	if errors.Is(err, syscall.ETXTBSY) && r.root.Remove(h.Name) == nil { // the program that has called us
		f, err = r.root.Create(h.Name)
	}
	if err != nil {
		return err
	}
	changed, err := r.fill(f, h.Size, contents)
	if err = errors.Join(err, f.Chmod(h.FileInfo().Mode()), f.Close()); err != nil || !changed && slices.Contains(r.KeepTime, h.Name) {
		return err
	}
	return r.root.Chtimes(h.Name, h.AccessTime, h.ModTime)
}

// fill writes the chunks of f that differ from contents, so holes stay holes.
func (r *restorer) fill(f *os.File, size int64, contents io.Reader) (changed bool, err error) {
	old, err := f.Seek(0, io.SeekEnd)
	if changed = old != size; err == nil && changed {
		err = f.Truncate(size)
	}
	for at := int64(0); at < size && err == nil; at += chunkBytes {
		n := min(size-at, chunkBytes)
		if _, err = io.ReadFull(contents, r.want[:n]); err == nil {
			_, err = f.ReadAt(r.have[:n], at)
		}
		if err == nil && !bytes.Equal(r.want[:n], r.have[:n]) {
			changed = true
			_, err = f.WriteAt(r.want[:n], at)
		}
	}
	return changed, err
}

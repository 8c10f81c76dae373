package container

import (
	"errors"
	"io/fs"
	"os"
	"path"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/job"
)

// filesLimit bounds the contents of one mount, which are copied in the stall and kept in the manifest.
const filesLimit = 16 << 20

// fileReader copies the files of a mount.
type fileReader struct {
	view      *view
	mount     *procfs.Mount
	recursive bool
	files     []image.MountFile
	bytes     int64
}

func readFiles(v *view, m *procfs.Mount, recursive bool) ([]image.MountFile, error) {
	r := fileReader{view: v, mount: m, recursive: recursive}
	err := r.read(".")
	return r.files, err
}

func (r *fileReader) read(name string) (err error) {
	inside := path.Join(r.mount.Point, name)
	at := r.view.root() + inside
	var st unix.Stat_t
	if err := unix.Lstat(at, &st); err != nil {
		return &fs.PathError{Op: "stat", Path: at, Err: err}
	}
	if r.bytes += st.Size + int64(len(name)); r.bytes > filesLimit {
		return refuse(r.view.pid, "its container keeps more than %s in memory (%s): bind a directory there, or use --workdir with --contain",
			job.SizeText(filesLimit), inside)
	}
	f := image.MountFile{Path: name, Mode: st.Mode, MtimeNS: st.Mtim.Nano()}
	var entries []fs.DirEntry
	switch kind := st.Mode & unix.S_IFMT; {
	case kind == unix.S_IFDIR:
		if r.recursive {
			entries, err = os.ReadDir(at)
		}
	case st.Nlink > 1:
		return refuse(r.view.pid, "%s has several names, which is not supported in the memory file system of a container", inside)
	case kind == unix.S_IFREG:
		f.Data, err = os.ReadFile(at)
	case kind == unix.S_IFLNK:
		var target string
		target, err = os.Readlink(at)
		f.Data = []byte(target)
	}
	r.files = append(r.files, f)
	for i := 0; err == nil && i < len(entries); i++ {
		err = r.readEntry(path.Join(name, entries[i].Name()), entries[i].IsDir())
	}
	return err
}

// readEntry is read, but records a mount point as empty.
func (r *fileReader) readEntry(name string, isDir bool) error {
	if r.view.mounts.At(path.Join(r.mount.Point, name)) == r.mount {
		return r.read(name)
	}
	point := image.MountFile{Path: name, Mode: unix.S_IFREG | 0o644}
	if isDir {
		point.Mode = unix.S_IFDIR | 0o755
	}
	r.files = append(r.files, point)
	return nil
}

// writeFiles creates files at top, which exists if it is a directory.
func writeFiles(top string, files []image.MountFile) (err error) {
	for _, f := range files {
		switch at := path.Join(top, f.Path); f.Mode & unix.S_IFMT {
		case unix.S_IFDIR:
			err = os.MkdirAll(at, 0o700)
		case unix.S_IFREG:
			err = os.WriteFile(at, f.Data, 0o600)
		case unix.S_IFLNK:
			err = os.Symlink(string(f.Data), at)
		default:
			err = unix.Mknod(at, f.Mode, 0)
		}
		if err != nil {
			return err
		}
	}
	for _, f := range slices.Backward(files) {
		at, time := path.Join(top, f.Path), unix.NsecToTimespec(f.MtimeNS)
		err = errors.Join(err, unix.UtimesNanoAt(unix.AT_FDCWD, at, []unix.Timespec{time, time}, unix.AT_SYMLINK_NOFOLLOW))
		if f.Mode&unix.S_IFMT != unix.S_IFLNK {
			err = errors.Join(err, unix.Chmod(at, f.Mode&0o7777))
		}
	}
	return err
}

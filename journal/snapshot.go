package journal

import (
	"bytes"
	"crypto/sha256"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/files/aside"
	"github.com/lampause/lampause/internal/kernel/filesys"
	"github.com/lampause/lampause/journal/internal/record"
	"github.com/lampause/lampause/journal/internal/store"
	"github.com/lampause/lampause/journal/internal/vfs"
)

// Snapshot describes all files below a directory but the journals, as the file server knows
// them: a line for each name. On a file system of the network it leaves out what an NFS client
// changes when it closes files that were removed.
func Snapshot(dir string) (map[string]string, error) {
	out := map[string]string{}
	root, err := vfs.OpenDir(unix.AT_FDCWD, dir)
	if err != nil {
		return nil, err
	}
	defer root.Close()
	v := snapshotter{&store.Volume{Remote: vfs.IsRemote(root)}}
	err = filepath.WalkDir(dir, func(p string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if strings.HasPrefix(d.Name(), record.PlacePrefix) || strings.HasPrefix(d.Name(), aside.Prefix) {
			return filepath.SkipDir
		}
		if vfs.IsSilly(d.Name()) {
			return nil
		}
		rel, err := filepath.Rel(dir, p)
		if err == nil {
			out[rel], err = v.describe(p)
		}
		return err
	})
	return out, err
}

// snapshotter reads the files of a volume that has no place.
type snapshotter struct{ store *store.Volume }

func (v snapshotter) describe(p string) (string, error) {
	st, err := vfs.StatFresh(unix.AT_FDCWD, p) // this also revalidates a directory's entries
	if err != nil {
		return "", err
	}
	kind := st.Mode & unix.S_IFMT
	if kind == unix.S_IFIFO {
		st.Mtime = unix.StatxTimestamp{} // data in a pipe is no change of the file
	}
	if kind == unix.S_IFDIR || st.Size == 0 {
		st.Ino = 0 // may have been recreated
	}
	if v.store.Remote { // silly names come and go at their own times
		if st.Nlink = 0; kind == unix.S_IFDIR {
			st.Mtime = unix.StatxTimestamp{}
		}
	}
	what := fmt.Sprintf("mode %o, %d:%d, inode %d, mtime %d.%09d", st.Mode, st.Uid, st.Gid, st.Ino, st.Mtime.Sec, st.Mtime.Nsec)
	switch kind {
	case unix.S_IFREG:
		sum, err := v.hash(p, int64(st.Size)) //nolint:gosec // a length
		if err != nil {
			return "", err
		}
		what += fmt.Sprintf(", %d bytes, %d links, %s", st.Size, st.Nlink, sum)
	case unix.S_IFLNK:
		to, err := os.Readlink(p)
		if err != nil {
			return "", err
		}
		what += " -> " + to
	}
	if x, err := vfs.ReadXattrs(p); err == nil && len(x) > 0 {
		what += fmt.Sprintf(", %q", x)
	}
	return what, nil
}

// hash returns a digest of a file's data and its offsets, without reading holes.
func (v snapshotter) hash(file string, size int64) (string, error) {
	f, err := vfs.Disk{}.OpenToRead(file)
	if err != nil {
		return "", err
	}
	defer func() { _ = f.Close() }()
	v.store.ForgetContents(f)
	sum, block := sha256.New(), make([]byte, 4096)
	err = filesys.EachExtent(int(f.Fd()), 0, size, func(at, end int64) error {
		for ; at < end; at += int64(len(block)) {
			b := block[:min(int64(len(block)), end-at)]
			if _, err := f.ReadAt(b, at); err != nil {
				return err
			}
			if len(bytes.Trim(b, "\x00")) > 0 { // some file systems fill small holes
				_, _ = fmt.Fprintf(sum, "%d %s", at, b)
			}
		}
		return nil
	})
	return fmt.Sprintf("%x", sum.Sum(nil))[:12], err
}

// Differences lists what changed from one snapshot to another, a text for each name.
func Differences(was, is map[string]string) []string {
	var out []string
	all := maps.Clone(was)
	maps.Copy(all, is)
	for _, p := range slices.Sorted(maps.Keys(all)) {
		switch w, i := was[p], is[p]; {
		case w == i:
		case w == "":
			out = append(out, fmt.Sprintf("%s is new: %s", p, i))
		case i == "":
			out = append(out, fmt.Sprintf("%s is gone: %s", p, w))
		default:
			out = append(out, fmt.Sprintf("%s\n  was %s\n  is  %s", p, w, i))
		}
	}
	return out
}

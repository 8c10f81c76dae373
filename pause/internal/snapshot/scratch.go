package snapshot

import (
	"context"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/lampause/lampause/internal/files/unmapped"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/pause/internal/object"
	"github.com/lampause/lampause/process/fdkind"
	"github.com/lampause/lampause/process/scratch"
)

// findScratch adds the job's scratch files outside of Options.Own to places, with the directories above them.
func (pc *podCapture) findScratch(ctx context.Context, root string, places map[string]bool) (err error) {
	pc.snap.Scratch, pc.writing = pc.cfg.Scratch.Begin(), map[fdkind.FileKey]bool{}
	for _, d := range pc.files.Descs {
		if d.Kind == image.FDFile && d.Flags&unix.O_ACCMODE != unix.O_RDONLY {
			pc.writing[d.Holders[0].Key()] = true
		}
	}
	if pc.scratch, err = pc.cfg.Scratch.Paths(ctx, root); err != nil {
		return err
	}
	for path := range pc.scratch {
		// A directory above it may have been replaced by a symbolic link.
		fd, err := image.OpenPath(root, path, unix.O_PATH|unix.O_NOFOLLOW, 0)
		if err != nil {
			if delete(pc.scratch, path); !fdkind.IsGone(err) {
				pc.cfg.Scratch.Warn(path, err.Error())
			}
			continue
		}
		unix.Close(fd)
		for ; path != "/"; path = filepath.Dir(path) {
			places[path] = true
		}
	}
	return nil
}

// describeScratch completes a place, and adds a regular file that is no object to the snapshot's scratch files.
func (pc *podCapture) describeScratch(root string, at *image.Place, st *unix.Stat_t, leased bool) {
	kind, key, own := st.Mode&unix.S_IFMT, fdkind.FileKey{Dev: st.Dev, Ino: st.Ino}, pc.cfg.Own.Contain(at.Path)
	created, listed := pc.scratch[at.Path]
	if kind == unix.S_IFDIR && !own {
		at.ID = scratch.DirID(root + at.Path)
	}
	if !own && !listed && (!pc.writing[key] || pc.cfg.Durable.Contain(at.Path)) {
		return
	}
	at.Created, at.Times = created, &[2]int64{st.Atim.Nano(), st.Mtim.Nano()}
	if kind == unix.S_IFREG && st.Nlink > 1 {
		at.Links = st.Nlink - pc.cfg.CountHidden(root+at.Path)
	}
	var err error
	if at.Attributes, err = readAttributes(root + at.Path); err != nil {
		at.Lacks = "its extended attributes cannot be read"
	}
	switch {
	case kind == unix.S_IFCHR, kind == unix.S_IFBLK:
		at.Lacks = "it is a device"
	case kind == unix.S_IFDIR && unix.Faccessat(unix.AT_FDCWD, root+at.Path, unix.R_OK, unix.AT_EACCESS) != nil && int(st.Uid) != os.Geteuid():
		at.Lacks = "it cannot be listed"
	case kind == unix.S_IFDIR && created:
		entries, err := os.ReadDir(root + at.Path)
		at.Whole = err == nil && !slices.ContainsFunc(entries, func(e os.DirEntry) bool { return !pc.scratch[at.Path+"/"+e.Name()] })
	case kind != unix.S_IFREG, pc.byKey[key] != 0:
	case leased:
		at.Lacks = "the job has a lease on it"
	case int(st.Uid) != os.Geteuid() && unix.Faccessat(unix.AT_FDCWD, root+at.Path, unix.R_OK, unix.AT_EACCESS) != nil:
		at.Lacks = "it cannot be read"
	default:
		at.Size, at.Data = st.Size, pc.snap.Scratch.Add(root, at.Path, st, pc.writing[key])
	}
	if at.Lacks != "" {
		pc.cfg.Scratch.Warn(at.Path, at.Lacks)
	}
}

// readAttributes returns the extended attributes that a user can give to a file.
func readAttributes(path string) (all map[string][]byte, err error) {
	size, _ := unix.Llistxattr(path, nil) // the file system has none
	if size <= 0 {
		return nil, nil
	}
	names := make([]byte, size)
	if size, err = unix.Llistxattr(path, names); err != nil {
		return nil, err
	}
	for name := range strings.SplitSeq(string(names[:size]), "\x00") {
		if !strings.HasPrefix(name, "user.") {
			continue
		}
		if all == nil {
			all = map[string][]byte{}
		}
		if all[name], err = unmapped.Getxattr(path, name); err != nil {
			return nil, err
		}
	}
	return all, nil
}

// isPlainScratch reports whether an open file below /dev/shm is stored like a closed one, not as shared memory.
func (pc *podCapture) isPlainScratch(path string, o *fdkind.Descriptor) bool {
	mapped := func(c *Process) bool {
		return slices.ContainsFunc(c.Image.Maps, func(v image.Mapping) bool {
			return v.Shared && v.File != nil && v.File.Ino == o.Stat.Ino
		})
	}
	return pc.cfg.Scratch != nil && pc.cfg.Own.Contain(path) && !slices.ContainsFunc(pc.snap.Procs, mapped) && object.Leads(pc.snap.Root(), path, &o.Stat)
}

// keepScratch preserves the contents of the scratch files until the image is written.
func (pc *podCapture) keepScratch(ctx context.Context) error {
	s := pc.snap
	if s.Scratch == nil {
		return nil
	}
	hold, err := s.Scratch.Capture(ctx, s.Root(), s.Memory.Held() != "")
	if hold != "" {
		s.Memory.Hold(hold)
	}
	return err
}

// Inode returns the inode of a regular file whose contents the snapshot has, and nil for other places. A rollback
// that recreates the file updates it.
func (s *Snapshot) Inode(at *image.Place) *fdkind.FileKey {
	switch {
	case at.Object != 0:
		return &s.Objects[at.Object-1].Key
	case at.Data != 0:
		return s.Scratch.Key(at.Data)
	}
	return nil
}

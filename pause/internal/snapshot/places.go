package snapshot

import (
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/files/unmapped"
	"github.com/lampause/lampause/process/fdkind"
)

// capturePlaces notes what the processes use in temporary directories: files,
// FIFOs, and all directories above them and above sockets.
func (pc *podCapture) capturePlaces(ctx context.Context) error {
	root := pc.snap.Root()
	if root == "" {
		return nil // all processes have ended: no file will be opened
	}
	places := map[string]bool{}
	use := func(path string) {
		for ; !places[path] && pc.cfg.Temporary.Contain(path); path = filepath.Dir(path) {
			places[path] = true
		}
	}
	for _, d := range pc.files.Descs {
		if paths := fdkind.Of(&d.Description).Paths; paths != nil {
			for _, path := range paths(&d.Description) {
				use(path)
			}
		}
	}
	for _, c := range pc.snap.Procs {
		use(c.Image.Cwd)
		use(c.Image.Root)
		for i := range c.Image.Maps {
			if v := &c.Image.Maps[i]; v.File != nil && v.Shared && strings.HasPrefix(v.File.Path, "/") {
				use(v.File.Path)
			}
		}
	}
	for _, source := range pc.snap.Tree.Containers.Sources {
		use(source)
	}
	for i := range pc.snap.Shared.Deleted {
		use(filepath.Dir(pc.snap.Shared.Deleted[i].Path))
	}
	for _, dir := range pc.cfg.Own {
		use(dir)
	}
	// A program that closed a file of its own directories opens it again by its name.
	if err := pc.cfg.Own.Walk(root, func(path string, _ *unix.Stat_t) { places[path] = true }); err != nil {
		return err
	}
	if pc.cfg.Scratch != nil {
		if err := pc.findScratch(ctx, root, places); err != nil {
			return err
		}
	}
	return pc.notePlaces(root, places)
}

// notePlaces describes the given paths, directories first. Files with an exclusive lease get no spare copy.
func (pc *podCapture) notePlaces(root string, places map[string]bool) error {
	leased := pc.files.ExclusiveFiles()
	left := int64(image.SpareLimit)
	for _, path := range slices.Sorted(maps.Keys(places)) {
		var st unix.Stat_t
		err := unix.Lstat(root+path, &st)
		if errors.Is(err, unix.ENOENT) {
			continue // deleted: an object
		}
		if err != nil {
			return fmt.Errorf("%s: %w", path, err)
		}
		at := image.Place{Path: path, Mode: st.Mode, UID: st.Uid, GID: st.Gid}
		if int(st.Uid) == os.Geteuid() {
			describeAccess(root+path, &at)
		}
		key := fdkind.FileKey{Dev: st.Dev, Ino: st.Ino}
		if pc.cfg.Scratch != nil {
			pc.describeScratch(root, &at, &st, leased[key])
		}
		switch st.Mode & unix.S_IFMT {
		case unix.S_IFDIR, unix.S_IFIFO, unix.S_IFSOCK:
		case unix.S_IFREG:
			at.Object = pc.byKey[key]
			if at.Object != 0 && pc.snap.Objects[at.Object-1].Kind == image.ObjectShm { // every restore rewrites it
				at.Times = &[2]int64{st.Atim.Nano(), st.Mtim.Nano()}
			}
			if size := st.Blocks * 512; !at.Stored() && at.Times == nil && !leased[key] && size <= left {
				left -= size
				at.Object = pc.add(key, image.Object{Kind: image.ObjectSpare, Name: path, Size: st.Size, Mode: st.Mode & 0o7777})
			}
		case unix.S_IFLNK:
			if at.Link, err = os.Readlink(root + path); err != nil {
				return err
			}
		default:
			continue
		}
		pc.snap.Shared.Places = append(pc.snap.Shared.Places, at)
		pc.identities.AddPlace(&at, &st)
	}
	return nil
}

// describeAccess completes a place of ours with what a user namespace hides.
func describeAccess(path string, at *image.Place) {
	if _, gid := unmapped.Owner(path, 0, at.GID); int(gid) != os.Getegid() { // else it would be taken for ours
		at.GID = gid
	}
	for name, to := range map[string]*string{unmapped.AccessACL: &at.ACL, unmapped.DefaultACL: &at.DefaultACL} {
		if at.Mode&unix.S_IFMT == unix.S_IFLNK {
			break
		}
		if acl, err := unmapped.Getxattr(path, name); err == nil && unmapped.HasIDs(name, acl) {
			*to = base64.StdEncoding.EncodeToString(acl)
		}
	}
}

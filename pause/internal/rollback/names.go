package rollback

import (
	"cmp"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/pause/internal/object"
	"github.com/lampause/lampause/pause/internal/snapshot"
	"github.com/lampause/lampause/process"
	"github.com/lampause/lampause/process/fdkind"
	"github.com/lampause/lampause/process/scratch"
)

// ownNames puts the names in the directories of Options.Own back. They are rolled back as a whole, to what a
// restart would create: a program that continues from the epoch finds all the names that it had, and can
// create again those that it created later.
type ownNames struct {
	root  string
	snap  *snapshot.Snapshot
	have  map[string]unix.Stat_t
	where map[fdkind.FileKey]string  // a name of each regular file that is there
	made  map[*fdkind.FileKey]string // and of each recreated one, which may have got the inode number of another
}

// rollBackNames makes what is missing in the directories of Options.Own, and removes what the epoch did not
// have. An existing file keeps its inode, whatever its current name; contents are restored with the
// other objects. A missing file that a process had open is left to the code that reopens it. wanted has
// the places to restore, which may be elsewhere too.
func rollBackNames(own snapshot.Dirs, wanted map[string]bool, root string, snap *snapshot.Snapshot) error {
	n := &ownNames{root, snap, map[string]unix.Stat_t{}, map[fdkind.FileKey]string{}, map[*fdkind.FileKey]string{}}
	found := func(path string, st *unix.Stat_t) {
		n.have[path] = *st
		if st.Mode&unix.S_IFMT == unix.S_IFREG {
			n.where[fdkind.FileKey{Dev: st.Dev, Ino: st.Ino}] = path
		}
	}
	err := own.Walk(n.root, found)
	if err != nil {
		return err
	}
	for i := range snap.Shared.Places {
		var st unix.Stat_t
		if at := &snap.Shared.Places[i]; at.Created && unix.Lstat(root+at.Path, &st) == nil {
			if found(at.Path, &st); at.Data != 0 && wanted[at.Path] { // the journal has removed what cannot be reused
				*snap.Inode(at) = fdkind.FileKey{Dev: st.Dev, Ino: st.Ino}
			}
		}
	}
	for i := range snap.Shared.Places {
		if at := &snap.Shared.Places[i]; wanted[at.Path] {
			if err := n.rollBack(at); err != nil {
				return fmt.Errorf("%s: %w", at.Path, err)
			}
		}
	}
	var since []string
	kinds := map[string]uint32{}
	err = own.Walk(n.root, func(path string, st *unix.Stat_t) {
		if !wanted[path] {
			since, kinds[path] = append(since, path), st.Mode&unix.S_IFMT
		}
	})
	for _, path := range slices.Backward(since) {
		flags := 0
		if kinds[path] == unix.S_IFDIR {
			flags = unix.AT_REMOVEDIR
		}
		if rerr := process.InPlace(n.open, path, func(dir int, name string) error { return unix.Unlinkat(dir, name, flags) }); rerr != nil {
			err = errors.Join(err, fmt.Errorf("remove %s: %w", path, rerr))
		}
	}
	return err
}

func (n *ownNames) open(path string, flags int, mode uint32) (int, error) {
	return image.OpenPath(n.root, path, flags, mode)
}

// rollBack puts one name back.
func (n *ownNames) rollBack(at *image.Place) error {
	st, there := n.have[at.Path]
	same := there && st.Mode&unix.S_IFMT == at.Mode&unix.S_IFMT
	key := cmp.Or(n.snap.Inode(at), &fdkind.FileKey{})
	switch kind := at.Mode & unix.S_IFMT; {
	case kind == unix.S_IFLNK && same:
		link, err := os.Readlink(n.root + at.Path)
		if err != nil {
			return err
		}
		same = link == at.Link
	case kind == unix.S_IFSOCK && !same:
		return errors.New("the socket has lost this name since the epoch")
	case at.Stored():
		same = same && *key == fdkind.FileKey{Dev: st.Dev, Ino: st.Ino}
	}
	if same {
		return nil
	}
	if there {
		if err := n.moveAside(at.Path); err != nil {
			return err
		}
	}
	first := cmp.Or(n.made[key], n.where[*key])
	if at.Object != 0 && first == "" && holds(n.snap, at.Object) {
		return nil
	}
	return process.InPlace(n.open, at.Path, func(dir int, name string) error {
		err := process.MakePlace(n.open, dir, name, at, first)
		if err == nil && at.Stored() && first == "" {
			err = unix.Fstatat(dir, name, &st, unix.AT_SYMLINK_NOFOLLOW)
			*key = fdkind.FileKey{Dev: st.Dev, Ino: st.Ino}
			n.made[key] = at.Path
		}
		return err
	})
}

// moveAside renames an entry that has taken a name since the epoch. It may contain files that belong
// elsewhere; whatever remains of it is removed at the end.
func (n *ownNames) moveAside(path string) error {
	aside := filepath.Join(filepath.Dir(path), rand.Text()+process.MovedSuffix) // unique: Lustre and NFS lack RENAME_NOREPLACE
	err := process.InPlace(n.open, path, func(dir int, name string) error {
		return unix.Renameat(dir, name, dir, filepath.Base(aside))
	})
	for key, now := range n.where {
		if job.Within(now, []string{path}) {
			n.where[key] = aside + now[len(path):]
		}
	}
	return err
}

// finishNames restores owner, permissions and times of the wanted places, once the
// files have their contents. It is an error if a file that processes hold has lost its name since the
// epoch: it cannot get the name back.
func finishNames(wanted map[string]bool, root string, pl *filePlan) error {
	if root == "" {
		return nil
	}
	open := func(path string, flags int, mode uint32) (int, error) { return image.OpenPath(root, path, flags, mode) }
	for i, d := range pl.Descs {
		if !fdkind.IsNamed(d.Want) || !pl.ours.Has(i+1) || !wanted[d.Want.Path] {
			continue
		}
		var st unix.Stat_t
		if err := errors.Join(unix.Fstat(pl.ours.FD(i+1), &st), pl.ours.Trim()); err != nil {
			return err
		}
		if !object.Leads(root, d.Want.Path, &st) {
			return fmt.Errorf("%s has lost its name since the epoch", d.Want.Path)
		}
	}
	for _, at := range slices.Backward(pl.snap.Shared.Places) {
		if !wanted[at.Path] {
			if err := restoreShmTimes(root, pl.snap, &at); err != nil {
				return fmt.Errorf("times of %s: %w", at.Path, err)
			}
			continue
		}
		if key := pl.snap.Inode(&at); key != nil {
			if !object.Leads(root, at.Path, &unix.Stat_t{Dev: key.Dev, Ino: key.Ino}) {
				return fmt.Errorf("%s has lost its name since the epoch", at.Path)
			}
		}
		err := process.InPlace(open, at.Path, func(dir int, name string) error {
			return errors.Join(process.SetPlace(dir, name, &at), scratch.SetTimes(dir, name, &at))
		})
		if err != nil {
			return fmt.Errorf("owner and permissions of %s: %w", at.Path, err)
		}
	}
	return nil
}

// restoreShmTimes restores the times of a place if it is shared memory, whose contents every rollback rewrites.
func restoreShmTimes(root string, snap *snapshot.Snapshot, at *image.Place) error {
	if at.Object == 0 {
		return nil
	}
	o := snap.Objects[at.Object-1]
	if o.Kind != image.ObjectShm || !object.Leads(root, at.Path, &unix.Stat_t{Dev: o.Key.Dev, Ino: o.Key.Ino}) {
		return nil
	}
	return scratch.SetTimes(unix.AT_FDCWD, root+at.Path, at)
}

// followNames brings the names of the snapshot up to date, once files are rolled back.
func (rb *Rollback) followNames() {
	rb.lost.each(rb.snap, func(c *snapshot.Process) error { return rb.mapped.FollowCode(rb.group.Known(c.PID).Frozen, &c.Image) })
	rb.snap.FollowDirs()
}

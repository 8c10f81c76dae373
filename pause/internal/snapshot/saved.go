package snapshot

import (
	"errors"
	"fmt"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/pause/internal/fdtable"
	"github.com/lampause/lampause/process/fdkind"
)

// journals returns the suffixes of the files that SQLite keeps beside a database. A journal begun after
// the epoch would be replayed into the restored database.
func journals() [3]string { return [3]string{"-journal", "-wal", "-shm"} }

// absentDev is the device number in the keys of files that did not exist. It differs from every real
// device and from the number used for System V segments.
const absentDev = ^uint64(0) - 1

// keepFiles makes objects of the files that are open for writing, and of
// their journals.
func keepFiles(t *fdtable.Table, root string, add func(fdkind.FileKey, image.Object) int) error {
	ids := map[fdkind.FileKey]int{}
	absent := uint64(0)
	for _, d := range t.Descs {
		if !d.Writable() {
			continue
		}
		st := &d.Holders[0].Stat
		key := fdkind.FileKey{Dev: st.Dev, Ino: st.Ino}
		if ids[key] != 0 {
			continue
		}
		ids[key] = add(key, image.Object{Kind: image.ObjectMapped, Name: d.Path, Size: st.Size, Mode: st.Mode & 0o7777})
		for _, suffix := range journals() {
			var js unix.Stat_t
			err := unix.Lstat(root+d.Path+suffix, &js)
			switch {
			case errors.Is(err, unix.ENOENT):
				absent++ // there is no inode to tell it from others
				add(fdkind.FileKey{Dev: absentDev, Ino: absent}, image.Object{Kind: image.ObjectAbsent, Name: d.Path + suffix})
			case err != nil:
				return fmt.Errorf("%s: %w", d.Path+suffix, err)
			case js.Mode&unix.S_IFMT == unix.S_IFREG:
				add(fdkind.FileKey{Dev: js.Dev, Ino: js.Ino}, image.Object{Kind: image.ObjectMapped, Name: d.Path + suffix, Size: js.Size, Mode: js.Mode & 0o7777})
			}
		}
	}
	for _, d := range t.Descs { // also those that only read
		st := &d.Holders[0].Stat
		if id := ids[fdkind.FileKey{Dev: st.Dev, Ino: st.Ino}]; id != 0 && d.Kind == image.FDFile && d.Flags&unix.O_PATH == 0 {
			d.Object = id
		}
	}
	return nil
}

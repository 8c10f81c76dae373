package journal

import (
	"errors"
	"fmt"
	"path"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/files/fileid"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal/internal/playback"
	"github.com/lampause/lampause/journal/internal/store"
	"github.com/lampause/lampause/journal/internal/vfs"
)

// ListRewrites returns how playbacks have changed the identities of the files of an epoch. The result has a key for
// the device of each journal.
//
// Expected errors: those of the file system.
func ListRewrites(c Config, e job.Epoch) (map[uint64][]fileid.Change, error) {
	byDevice, seen := map[uint64][]fileid.Change{}, map[fileid.ID]bool{}
	for _, place := range c.AllPlaces() {
		dir := path.Join(place, store.EpochName(e))
		st, err := vfs.StatFresh(unix.AT_FDCWD, dir)
		id := fileid.ID{Dev: unix.Mkdev(st.Dev_major, st.Dev_minor), Ino: st.Ino}
		if vfs.LeadsNowhere(err) || seen[id] {
			continue
		}
		log, unread := playback.ReadRewrites(dir)
		if err := errors.Join(err, unread); err != nil {
			return nil, fmt.Errorf("journal: %s: %w", dir, err)
		}
		for i := range log {
			log[i].Was.Dev, log[i].Now.Dev = id.Dev, id.Dev
		}
		byDevice[id.Dev], seen[id] = append(byDevice[id.Dev], fileid.MergeRewrites(log)...), true
	}
	return byDevice, nil
}

// KeepCtimes adds files to ListRewrites whose ctimes lampause has changed while the job was stopped. before has their
// earlier ctimes in nanoseconds, by path.
//
// Expected errors: those of the file system.
func KeepCtimes(c Config, before map[string]int64) error {
	if len(before) == 0 || len(c.Dirs) == 0 {
		return nil
	}
	c.Follow = true
	j, err := Find(c)
	if err != nil {
		return nil //nolint:nilerr // the rollback reports a journal that cannot be opened
	}
	for _, v := range j.Volumes {
		err = errors.Join(err, playback.RecordCtimes(v.Store, before))
	}
	return errors.Join(err, j.Close())
}

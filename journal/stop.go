package journal

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal/internal/store"
	"github.com/lampause/lampause/journal/internal/vfs"
)

// stopTime bounds RecordStop, as a stop happens close to a time limit.
const stopTime = 5 * time.Second

// RecordStop records how a job that can be restarted has left the files that a rollback would
// restore. It does nothing while a process has the journals open, if there are none, or if the job has not
// run since the last record.
//
// Expected errors: as Open; those of the file system. A restart then finds fewer conflicts, and sets aside
// what it discards.
func RecordStop(cfg Config) error {
	if _, open, err := Needed(cfg); open || err != nil { // without opening them: that would put other callers off
		return err
	}
	j, err := Find(cfg)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(context.Background(), stopTime)
	defer cancel()
	for _, v := range j.Volumes {
		if failed := errors.Join(j.rollbackOf(v).RecordStop(ctx), j.logsOf(v).RecordStop()); failed != nil && !vfs.Vanished(failed) {
			err = errors.Join(err, fmt.Errorf("journal: record the state of the files in %s: %w", v.Store.Place.Path, failed))
		}
	}
	return errors.Join(err, j.Close())
}

// MarkUnattended precedes the restart of a batch job, whose user cannot be asked. Conflicts and RollBack then refuse
// only files that the job had open at the epoch, and treat the others as a recovery does. frozen says that the job has
// not run since the epoch.
//
// Expected errors: those of CheckVersion and of the file system. The restart then refuses every conflict.
func MarkUnattended(c Config, to job.Epoch, frozen bool) error {
	if err := CheckVersion(c); err != nil {
		return err
	}
	text := "-"
	if frozen {
		text = store.EpochName(to)
	}
	var errs []error
	for _, place := range c.AllPlaces() {
		link := filepath.Join(place, store.Unattended)
		if was, _ := os.Readlink(link); was == text {
			continue
		}
		_ = os.Remove(link) // there may be none
		if err := os.Symlink(text, link); !vfs.Absent(err) {
			errs = append(errs, err)
		}
	}
	return errors.Join(errs...)
}

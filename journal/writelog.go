package journal

import (
	"errors"
	"os"
	"path/filepath"
	"sync"

	"github.com/lampause/lampause/internal/files/mask"
	"github.com/lampause/lampause/internal/files/writelog"
	"github.com/lampause/lampause/journal/internal/outside"
	"github.com/lampause/lampause/journal/internal/store"
	"github.com/lampause/lampause/journal/internal/vfs"
)

// writeLogLink is a link beside the epochs, to the directory of LogWrites.
const writeLogLink = "write-log"

// LogWrites has all nodes list the paths that the job changes in dir, where the lists outlive the journals.
// It is called after KeepStart, before the job runs.
//
// Expected errors: those of the file system.
func LogWrites(c Config, dir string) error {
	var errs []error
	for _, place := range c.places() {
		if err := os.Symlink(dir, filepath.Join(place, writeLogLink)); !vfs.Absent(err) && !errors.Is(err, os.ErrExist) {
			errs = append(errs, err)
		}
	}
	return errors.Join(errs...)
}

// lazyWriteLog is opened at the job's first change.
type lazyWriteLog struct {
	first  *store.Volume // has the link
	once   sync.Once
	writer *writelog.Writer
}

// writeLog returns nil unless LogWrites was called.
func (v *volume) writeLog() *writelog.Writer {
	l := v.writes
	l.once.Do(func() {
		if dir, err := vfs.ReadLink(l.first.Place.FD, writeLogLink); err == nil && !v.store.Found {
			l.writer = writelog.Create(mask.Reach(dir))
		}
	})
	return l.writer
}

// logWritten adds a path to the list of LogWrites.
func (v *volume) logWritten(path string) { v.writeLog().Wrote(path) }

func (l *lazyWriteLog) close() {
	l.once.Do(func() {})
	l.writer.Close()
}

// logOutsideName records a change outside of the covered directories.
func (v *volume) logOutsideName(name string, op outside.Op) {
	switch op {
	case outside.OpRemove, outside.OpMove:
		v.writeLog().Removed(name)
	case outside.OpOpen, outside.OpReplace, outside.OpBlind:
		v.writeLog().Wrote(name)
	default:
	}
}

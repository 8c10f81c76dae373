package record

import (
	"sync"

	"github.com/lampause/lampause/internal/files/mask"
	"github.com/lampause/lampause/internal/files/writelog"
	"github.com/lampause/lampause/journal/internal/outside"
	"github.com/lampause/lampause/journal/internal/store"
	"github.com/lampause/lampause/journal/internal/vfs"
)

// WriteLogLink is a link beside the epochs, to the directory of LogWrites.
const WriteLogLink = "write-log"

// lazyWriteLog is opened at the job's first change.
type lazyWriteLog struct {
	first  *store.Volume // has the link
	once   sync.Once
	writer *writelog.Writer
}

// writeLog returns nil unless LogWrites was called.
func (v *Volume) writeLog() *writelog.Writer {
	l := v.writes
	l.once.Do(func() {
		if dir, err := vfs.ReadLink(l.first.Place.FD, WriteLogLink); err == nil && !v.Store.Found {
			l.writer = writelog.Create(mask.Reach(dir))
		}
	})
	return l.writer
}

// logWritten adds a path to the list of LogWrites.
func (v *Volume) logWritten(path string) { v.writeLog().Wrote(path) }

func (l *lazyWriteLog) close() {
	l.once.Do(func() {})
	l.writer.Close()
}

// logOutsideName records a change outside of the covered directories.
func (v *Volume) logOutsideName(name string, op outside.Op) {
	switch op {
	case outside.OpRemove, outside.OpMove:
		v.writeLog().Removed(name)
	case outside.OpOpen, outside.OpReplace, outside.OpBlind:
		v.writeLog().Wrote(name)
	default:
	}
}

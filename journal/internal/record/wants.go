package record

import (
	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/journal/internal/store"
	"github.com/lampause/lampause/journal/internal/vfs"
)

// WantsWrites reports whether announcing the writes to an open file, such as /proc/1/fd/3, spares copies of it.
func (j *Recorder) WantsWrites(file string) bool {
	return j.holdsFor(file, func(v *Volume, _ vfs.ID) bool { return v.Store.NeedsBlocks() })
}

// NeedsWrites reports whether the current epoch counts on being told of the writes to a file. If they are not
// announced, NoteUnannounced has to precede them.
func (j *Recorder) NeedsWrites(file string) bool {
	return j.holdsFor(file, func(v *Volume, id vfs.ID) (needs bool) {
		v.InEpoch(func(e *Epoch) {
			held := e.Store.Has(store.Record(store.Holdings, id)) && !e.Store.Has(store.Record(store.Samples, id))
			needs = e.Store.MustCopy(id) && (held || e.Store.Has(store.Record(store.Blocks, id))) || held && !e.Store.Has(store.Record(store.Inodes, id))
		})
		return needs
	})
}

// holdsFor applies a test to a covered file.
func (j *Recorder) holdsFor(file string, test func(*Volume, vfs.ID) bool) bool {
	fd, err := unix.Open(file, unix.O_PATH|unix.O_CLOEXEC, 0)
	if err != nil {
		return false
	}
	defer unix.Close(fd)
	defer j.StandStill()()
	s, err := j.coverOpen(fd)
	defer s.close()
	if err != nil || s.v == nil {
		return false
	}
	id, _, err := s.v.Store.At(fd).Identify("")
	return err == nil && test(s.v, id)
}

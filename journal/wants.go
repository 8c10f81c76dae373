package journal

import (
	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/journal/internal/store"
	"github.com/lampause/lampause/journal/internal/vfs"
)

// WantsWrites reports whether announcing the writes to an open file, such as /proc/1/fd/3, spares copies of it.
func (j *Journal) WantsWrites(file string) bool {
	return j.holdsFor(file, func(v *volume, _ vfs.ID) bool { return v.store.NeedsBlocks() })
}

// NeedsWrites reports whether the current epoch counts on being told of the writes to a file. If they are not
// announced, NoteUnannounced has to precede them.
func (j *Journal) NeedsWrites(file string) bool {
	return j.holdsFor(file, func(v *volume, id vfs.ID) (needs bool) {
		v.inEpoch(func(e *epoch) {
			held := e.store.Has(store.Record(store.Holdings, id)) && !e.store.Has(store.Record(store.Samples, id))
			needs = e.store.MustCopy(id) && (held || e.store.Has(store.Record(store.Blocks, id))) || held && !e.store.Has(store.Record(store.Inodes, id))
		})
		return needs
	})
}

// holdsFor applies a test to a covered file.
func (j *Journal) holdsFor(file string, test func(*volume, vfs.ID) bool) bool {
	fd, err := unix.Open(file, unix.O_PATH|unix.O_CLOEXEC, 0)
	if err != nil {
		return false
	}
	defer unix.Close(fd)
	defer j.standStill()()
	s, err := j.coverOpen(fd)
	defer s.close()
	if err != nil || s.v == nil {
		return false
	}
	id, _, err := s.v.store.At(fd).Identify("")
	return err == nil && test(s.v, id)
}

package record

import (
	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/journal/internal/store"
)

// Reliance says which calls on an open file the journal would like to be told of. If those that the current epoch counts on
// are not announced, NoteUnannounced has to precede them.
type Reliance struct {
	WantsWrites bool // announcing them spares copies of the file
	NeedsWrites bool
	NeedsSeeks  bool // it counts on the file being only added to
}

// FindReliance returns that for a file such as /proc/1/fd/3.
func (j *Recorder) FindReliance(file string) (r Reliance) {
	fd, err := unix.Open(file, unix.O_PATH|unix.O_CLOEXEC, 0)
	if err != nil {
		return r
	}
	defer unix.Close(fd)
	defer j.StandStill()()
	s, err := j.coverOpen(fd)
	defer s.close()
	if err != nil || s.v == nil {
		return r
	}
	id, _, err := s.v.Store.At(fd).Identify("")
	if err != nil {
		return r
	}
	r.WantsWrites = s.v.Store.NeedsBlocks()
	s.v.InEpoch(func(e *Epoch) {
		has := func(kind string) bool { return e.Store.Has(store.Record(kind, id)) }
		unkept, sampled, blocks := e.Store.MustCopy(id), has(store.Samples), has(store.Blocks)
		held := !sampled && has(store.Holdings)
		r.NeedsWrites = unkept && (held || blocks) || held && !has(store.Inodes)
		r.NeedsSeeks = unkept && sampled && !blocks
	})
	return r
}

package journal

import "golang.org/x/sys/unix"

// WantsWrites reports whether announcing the writes to an open file, such as /proc/1/fd/3, spares copies of it.
func (j *Journal) WantsWrites(file string) bool {
	return j.holdsFor(file, func(v *volume, _ fileID) bool { return v.store.needsBlocks() })
}

// NeedsWrites reports whether the current epoch counts on being told of the writes to a file. If they are not
// announced, NoteUnannounced has to precede them.
func (j *Journal) NeedsWrites(file string) bool {
	return j.holdsFor(file, func(v *volume, id fileID) (needs bool) {
		v.inEpoch(func(e *epoch) {
			held := e.store.has(record(holdings, id)) && !e.store.has(record(samples, id))
			needs = e.store.mustCopy(id) && (held || e.store.has(record(blocks, id))) || held && !e.store.has(record(inodes, id))
		})
		return needs
	})
}

// holdsFor applies a test to a covered file.
func (j *Journal) holdsFor(file string, test func(*volume, fileID) bool) bool {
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
	id, _, err := s.v.store.at(fd).identify("")
	return err == nil && test(s.v, id)
}

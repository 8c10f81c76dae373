package journal

import "golang.org/x/sys/unix"

// lastName is the text in unlinked of a file that had no other name, and that playback can recreate.
const lastName = "last"

// Texts in unlinked, beside lastName.
const (
	// departed marks a directory of the epoch that was moved out. All its names had records then, so any other is new.
	departed = "departed"
	// expendable marks a file that was moved or linked in. If it cannot go back, the image or the job makes it again.
	expendable = "expendable"
)

// hasMark reports whether the record of a file in unlinked has a text.
func (e *diskEpoch) hasMark(id fileID, mark string) bool {
	text, _, _ := e.table.Get(record(unlinked, id)) // then it has none
	return text == mark
}

// claimNames records as new what was created unrecorded below the directory of an entry. isNew says that the directory is
// no file of the epoch. Of an old one that has not departed nothing is known, and it moves as a whole.
func (e *diskEpoch) claimNames(s *dirEntry, isNew bool) error {
	id, kind := s.file.id, made
	if !s.file.is(unix.S_IFDIR) || !isNew && !e.hasMark(id, departed) {
		return nil
	}
	if !isNew {
		kind = names
	}
	if _, err := e.table.Put(record(kind, id), ""); err != nil {
		return err
	}
	return eachEntry(s, func(entry dirEntry) error {
		if _, err := e.table.Put(nameRecord(kind, id, entry.name), string(nothing)); err != nil {
			return err
		}
		return e.claimNames(&entry, !e.has(record(inodes, entry.file.id)))
	})
}

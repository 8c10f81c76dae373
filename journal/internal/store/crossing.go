package store

import (
	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/journal/internal/vfs"
)

// LastName is the text in unlinked of a file that had no other name, and that playback can recreate.
const LastName = "last"

// Texts in unlinked, beside LastName.
const (
	// Departed marks a directory of the epoch that was moved out. All its names had records then, so any other is new.
	Departed = "departed"
	// Expendable marks a file that was moved or linked in. If it cannot go back, the image or the job makes it again.
	Expendable = "expendable"
)

// HasMark reports whether the record of a file in unlinked has a text.
func (e *Epoch) HasMark(id vfs.ID, mark string) bool {
	text, _, _ := e.Table.Get(Record(Unlinked, id)) // then it has none
	return text == mark
}

// ClaimNames records as new what was created unrecorded below the directory of an entry. isNew says that the directory is
// no file of the epoch. Of an old one that has not departed nothing is known, and it moves as a whole.
func (e *Epoch) ClaimNames(s *vfs.Entry, isNew bool) error {
	id, kind := s.File.ID, Made
	if !s.File.Is(unix.S_IFDIR) || !isNew && !e.HasMark(id, Departed) {
		return nil
	}
	if !isNew {
		kind = Names
	}
	if _, err := e.Table.Put(Record(kind, id), ""); err != nil {
		return err
	}
	return vfs.EachEntry(s, func(entry vfs.Entry) error {
		if _, err := e.Table.Put(NameRecord(kind, id, entry.Name), string(vfs.Nothing)); err != nil {
			return err
		}
		return e.ClaimNames(&entry, !e.Has(Record(Inodes, entry.File.ID)))
	})
}

package store

import (
	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/journal/internal/vfs"
)

// TakeOver transfers the records of a file, in all epochs, to the file that has replaced it.
func (v *Volume) TakeOver(id, now vfs.ID) error {
	all, err := v.Epochs()
	for _, n := range all {
		var e *Epoch
		if e, err = v.Open(n); err == nil {
			err = e.passRecords(id, now)
			e.Close()
		}
		if err != nil {
			break
		}
	}
	return err
}

// passRecords is TakeOver for one journal.
func (e *Epoch) passRecords(id, now vfs.ID) error {
	kinds := []string{Accesses, Holdings} // a file may have these alone
	if e.Has(Record(Inodes, id)) || e.Has(Record(Made, id)) {
		if err := e.Note(Record(again, id), string(now)); err != nil {
			return err
		}
		if a, err := e.Attributes(id); err == nil && a.Is(unix.S_IFDIR) {
			kinds = append(kinds, Samples)
		}
		kinds = append(kinds, Names, Tops, xattrs, Contents, Blocks, Made, Chmods, Inodes)
	}
	for _, kind := range kinds {
		if err := e.Table.Rename(Record(kind, id), Record(kind, now)); err != nil {
			return err
		}
	}
	return nil
}

// CanBeMade reports whether a removed file need not be kept itself: lock files are empty.
func (e *Epoch) CanBeMade(f vfs.File) bool {
	if !f.Is(unix.S_IFREG) || f.Stat.Size > 0 {
		return false
	}
	a, err := e.Attributes(f.ID)
	return err == nil && a.Size == 0
}

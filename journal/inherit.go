package journal

import (
	"errors"
	"os"
	"path/filepath"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/journal/internal/record"
	"github.com/lampause/lampause/journal/internal/store"
)

// Leftovers stands for the directories and lock files that a rollback has left for others, and for the readings of the work
// that it has undone.
type Leftovers struct {
	marks []string
	owed  []byte
}

// FindLeftovers follows the rollback of a job that is to start again with new journals.
func FindLeftovers(c Config) (l Leftovers) {
	for _, place := range c.AllPlaces() {
		l.marks = append(l.marks, record.ListLeftovers(unix.AT_FDCWD, place)...)
		owed, _ := os.ReadFile(filepath.Join(place, store.OwedAt(0))) // only the first place has any
		l.owed = append(l.owed, owed...)
	}
	return l
}

// PassTo lets the job create those names again, and has its readings compared. It is called after KeepStart, before the job runs.
//
// Expected errors: those of the file system.
func (l Leftovers) PassTo(c Config) error {
	var errs []error
	places := slices.DeleteFunc(c.Places(), func(place string) bool { return unix.Access(place, unix.F_OK) != nil })
	if len(l.owed) > 0 && len(places) > 0 {
		errs = append(errs, os.WriteFile(filepath.Join(places[0], store.OwedAt(0)), l.owed, 0o600))
	}
	for _, mark := range l.marks {
		for _, place := range places[:min(1, len(places))] {
			if err := os.Symlink("-", filepath.Join(place, mark)); !errors.Is(err, os.ErrExist) {
				errs = append(errs, err)
			}
		}
	}
	return errors.Join(errs...)
}

package journal

import (
	"errors"
	"os"
	"path/filepath"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/journal/internal/record"
)

// Leftovers stands for the directories and lock files that a rollback has left for others.
type Leftovers struct{ marks []string }

// FindLeftovers follows the rollback of a job that is to start again with new journals.
func FindLeftovers(c Config) (l Leftovers) {
	for _, place := range c.AllPlaces() {
		l.marks = append(l.marks, record.ListLeftovers(unix.AT_FDCWD, place)...)
	}
	return l
}

// PassTo lets the job create those names again. It is called after KeepStart, before the job runs.
//
// Expected errors: those of the file system.
func (l Leftovers) PassTo(c Config) error {
	var errs []error
	places := slices.DeleteFunc(c.Places(), func(place string) bool { return unix.Access(place, unix.F_OK) != nil })
	for _, mark := range l.marks {
		for _, place := range places[:min(1, len(places))] {
			if err := os.Symlink("-", filepath.Join(place, mark)); !errors.Is(err, os.ErrExist) {
				errs = append(errs, err)
			}
		}
	}
	return errors.Join(errs...)
}

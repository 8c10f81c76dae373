package journal

import (
	"errors"
	"fmt"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/base/statefile"
	"github.com/lampause/lampause/journal/internal/record"
	"github.com/lampause/lampause/journal/internal/store"
)

// CheckVersion returns an error if a newer release wrote any of the journals, and changes nothing.
// Open, Find, Remove, Keep, Unkeep and Needed begin with it. Journals that are missing or cannot
// be read are no error here.
//
// Expected errors: one that names the journals and their version.
func CheckVersion(c Config) error {
	places := c.Places()
	for _, dir := range c.Dirs { // where Open looks if dir is a symlink
		places = append(places, dir+"/../"+record.PlacePrefix+c.Key)
	}
	for _, place := range places {
		if err := store.CheckVersionLink(unix.AT_FDCWD, place+"/"+store.VersionLink, place); errors.Is(err, statefile.ErrNewer) {
			return fmt.Errorf("journal: %w", err)
		}
	}
	return nil
}

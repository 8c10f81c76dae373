package journal

import (
	"errors"
	"fmt"
	"strconv"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/host/statefile"
)

const (
	// placeFormat is the version of everything in a directory of journals.
	placeFormat statefile.Format = 1

	// versionLink is a symlink beside the epochs whose text is that version; absent means 1.
	// Unlike a file, it is never seen half-written by another node.
	versionLink = "version"
)

// CheckVersion returns an error if a newer release wrote any of the journals, and changes nothing.
// Open, Find, Remove, Keep, Unkeep and Needed begin with it. Journals that are missing or cannot
// be read are no error here.
//
// Expected errors: one that names the journals and their version.
func CheckVersion(c Config) error {
	places := c.places()
	for _, dir := range c.Dirs { // where Open looks if dir is a symlink
		places = append(places, dir+"/../"+PlacePrefix+c.Key)
	}
	for _, place := range places {
		if err := checkVersionLink(unix.AT_FDCWD, place+"/"+versionLink, place); errors.Is(err, statefile.ErrNewer) {
			return fmt.Errorf("journal: %w", err)
		}
	}
	return nil
}

func (v *volume) checkVersion() error { return checkVersionLink(v.place.fd, versionLink, v.place.path) }

func checkVersionLink(dir int, link, place string) error {
	text, err := readLink(dir, link)
	if vanished(err) {
		return nil
	}
	var version uint64
	if err == nil {
		version, err = strconv.ParseUint(text, 10, 64)
	}
	if err != nil {
		return fmt.Errorf("read the version of %s: %w", place, err)
	}
	return placeFormat.CheckVersion(place, version)
}

// markVersion records the version in a place that has none, and checks the one that is there.
func (v *volume) markVersion() error {
	err := v.j.disk.symlink(fmt.Sprint(placeFormat), v.place.fd, versionLink)
	if errors.Is(err, unix.EEXIST) || isFull(err) { // version 1 needs no link, and must open on a full disk
		return v.checkVersion()
	}
	return err
}

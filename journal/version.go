package journal

import (
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"strconv"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/host/statefile"
)

const (
	// placeFormat is the version of everything in a directory of journals.
	placeFormat statefile.Format = 3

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

// markVersion sets v.format. It raises that of a place once no process of an earlier release records there. Until then
// this one makes only records that those can play back.
func (v *volume) markVersion() error {
	if err := v.checkVersion(); err != nil {
		return err
	}
	current := fmt.Sprint(placeFormat)
	text, _ := readLink(v.place.fd, versionLink) // it was just checked
	if v.format = 1; text != current && !v.j.found && !v.isOpenElsewhere() {
		tmp := versionLink + "-" + rand.Text()
		err := v.j.disk.symlink(current, v.place.fd, tmp)
		if err == nil {
			err = v.j.disk.rename(v.place.fd, tmp, v.place.fd, versionLink, 0)
		}
		if err != nil && !isFull(err) { // it must open on a full disk
			return err
		}
	}
	if text != current {
		_, _ = fresh(v.place.fd, "")
		text, _ = readLink(v.place.fd, versionLink) // absent means 1
	}
	if format, err := strconv.ParseUint(text, 10, 64); err == nil {
		v.format = format
	}
	return nil
}

func (v *volume) isOpenElsewhere() bool {
	count, err := os.Open(in(v.place.fd, counter))
	if err != nil {
		return false
	}
	defer count.Close()
	return isOpen(count)
}

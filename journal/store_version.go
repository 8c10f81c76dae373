package journal

import (
	"crypto/rand"
	"fmt"
	"os"
	"strconv"

	"github.com/lampause/lampause/internal/host/statefile"
)

const (
	// placeFormat is the version of everything in a directory of journals.
	placeFormat statefile.Format = 3

	// versionLink is a symlink beside the epochs whose text is that version; absent means 1.
	// Unlike a file, it is never seen half-written by another node.
	versionLink = "version"
)

// checkVersion returns an error if a newer release wrote the place.
func (v *diskVolume) checkVersion() error {
	return checkVersionLink(v.place.fd, versionLink, v.place.path)
}

// checkVersionLink is Volume.CheckVersion for a place that is not open.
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
func (v *diskVolume) markVersion() error {
	if err := v.checkVersion(); err != nil {
		return err
	}
	current := fmt.Sprint(placeFormat)
	text, _ := readLink(v.place.fd, versionLink) // it was just checked
	if v.format = 1; text != current && !v.found && !v.isOpenElsewhere() {
		tmp := versionLink + "-" + rand.Text()
		err := v.disk.symlink(current, v.place.fd, tmp)
		if err == nil {
			err = v.disk.rename(v.place.fd, tmp, v.place.fd, versionLink, 0)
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

func (v *diskVolume) isOpenElsewhere() bool {
	count, err := os.Open(in(v.place.fd, counter))
	if err != nil {
		return false
	}
	defer count.Close()
	return isOpen(count)
}

package store

import (
	"crypto/rand"
	"fmt"
	"os"
	"strconv"

	"github.com/lampause/lampause/internal/base/statefile"
	"github.com/lampause/lampause/journal/internal/vfs"
)

const (
	// PlaceFormat is the version of everything in a directory of journals.
	PlaceFormat statefile.Format = 3

	// VersionLink is a symlink beside the epochs whose text is that version; absent means 1.
	// Unlike a file, it is never seen half-written by another node.
	VersionLink = "version"
)

// CheckVersion returns an error if a newer release wrote the place.
func (v *Volume) CheckVersion() error {
	return CheckVersionLink(v.Place.FD, VersionLink, v.Place.Path)
}

// CheckVersionLink is Volume.CheckVersion for a place that is not open.
func CheckVersionLink(dir int, link, place string) error {
	text, err := vfs.ReadLink(dir, link)
	if vfs.Vanished(err) {
		return nil
	}
	var version uint64
	if err == nil {
		version, err = strconv.ParseUint(text, 10, 64)
	}
	if err != nil {
		return fmt.Errorf("read the version of %s: %w", place, err)
	}
	return PlaceFormat.CheckVersion(place, version)
}

// markVersion sets v.format. It raises that of a place once no process of an earlier release records there. Until then
// this one makes only records that those can play back.
func (v *Volume) markVersion() error {
	if err := v.CheckVersion(); err != nil {
		return err
	}
	current := fmt.Sprint(PlaceFormat)
	text, _ := vfs.ReadLink(v.Place.FD, VersionLink) // it was just checked
	if v.Format = 1; text != current && !v.Found && !v.isOpenElsewhere() {
		tmp := VersionLink + "-" + rand.Text()
		err := v.Disk.Symlink(current, v.Place.FD, tmp)
		if err == nil {
			err = v.Disk.Rename(v.Place.FD, tmp, v.Place.FD, VersionLink, 0)
		}
		if err != nil && !vfs.IsFull(err) { // it must open on a full disk
			return err
		}
	}
	if text != current {
		_, _ = vfs.StatFresh(v.Place.FD, "")
		text, _ = vfs.ReadLink(v.Place.FD, VersionLink) // absent means 1
	}
	if format, err := strconv.ParseUint(text, 10, 64); err == nil {
		v.Format = format
	}
	return nil
}

func (v *Volume) isOpenElsewhere() bool {
	count, err := os.Open(vfs.PathIn(v.Place.FD, Counter))
	if err != nil {
		return false
	}
	defer count.Close()
	return IsOpen(count)
}

package journal

import (
	"errors"
	"strings"

	"golang.org/x/sys/unix"
)

// isCommon reports whether many records have this text.
func isCommon(text string) bool {
	return text == string(nothing) || text == string(accessOpen)+" 0 0" || text == string(accessUnknown)+" 0 0"
}

// put makes a record. Those with a common text are hard links to one symbolic link, which is never changed: an
// inode costs more than a name, and counts against quotas. A file server is asked once either way.
//
// Expected errors: EEXIST; those of the file system.
func (e *epoch) put(rec, text string) error {
	d := e.v.j.disk
	if e.v.remote || !isCommon(text) {
		return d.symlink(text, e.dir.fd, rec)
	}
	original := copying + "/text." + text
	link := func() error {
		return d.do("symlink", func() error { return unix.Linkat(e.dir.fd, original, e.dir.fd, rec, 0) })
	}
	err := link()
	if errors.Is(err, unix.EMLINK) && d.unlink(e.dir.fd, original) == nil || errors.Is(err, unix.ENOENT) {
		_ = d.symlink(text, e.dir.fd, original) // else link fails
		err = link()
	}
	if err == nil || errors.Is(err, unix.EEXIST) {
		return err
	}
	return d.symlink(text, e.dir.fd, rec)
}

// rewrite makes a record, or replaces it in one step.
func (e *epoch) rewrite(rec, text string) error {
	err := e.put(rec, text)
	if errors.Is(err, unix.EEXIST) {
		return e.overwrite(rec, text)
	}
	e.v.added.add(0, 1)
	return err
}

// overwrite is rewrite for a record that is likely to exist.
func (e *epoch) overwrite(rec, text string) error {
	d, tmp := e.v.j.disk, copying+"/"+strings.ReplaceAll(rec, "/", ".")
	err := e.put(tmp, text)
	if errors.Is(err, unix.EEXIST) && d.unlink(e.dir.fd, tmp) == nil {
		err = e.put(tmp, text) // a node died between the two steps, or both names led to one inode
	}
	if err != nil {
		return err
	}
	return d.rename(e.dir.fd, tmp, e.dir.fd, rec, 0)
}

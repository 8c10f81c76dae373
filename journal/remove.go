package journal

import (
	"errors"
	"fmt"
	"os"
	"path"
	"path/filepath"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/files/aside"
	"github.com/lampause/lampause/journal/internal/store"
	"github.com/lampause/lampause/journal/internal/vfs"
)

// Remove is End for a caller without an open Journal. No program that c belongs to may still run,
// on any node. Remove creates nothing, and missing journals are no error.
//
// Expected errors: as End.
func Remove(c Config) error {
	if err := CheckVersion(c); err != nil {
		return err
	}
	j := newJournal(c, true)
	var errs []error
	awaited := slices.ContainsFunc(c.Places(), isAwaited)
	for _, name := range c.AllPlaces() {
		place, err := vfs.OpenDir(unix.AT_FDCWD, name)
		if err == unix.ENOENT || err == unix.ENOTDIR {
			continue
		}
		if err == nil {
			v := j.NewVolume(place.Mount)
			v.Store.Place, v.Store.Remote, v.Store.Format = place, vfs.IsRemote(place), 1
			j.AddVolume(v)
			if v.FindRoots(c); len(v.Store.Roots) > 0 || !awaited {
				err = removePlace(v, j.rollbackOf(v))
			}
		}
		if err != nil {
			errs = append(errs, fmt.Errorf("journal: remove %s: %w", name, err))
		}
	}
	return errors.Join(append(errs, j.Close())...)
}

// AsideDirs lists the directories in which rollbacks may have set data of a job aside. They exist
// only while they hold something, and outlive the journals.
func AsideDirs(c Config) (all []string) {
	for _, place := range c.Places() {
		if dir := store.AsideDir(c.Key, place); !slices.Contains(all, dir) {
			all = append(all, dir)
			all = append(all, aside.Linked(dir+".")...)
		}
	}
	return all
}

// stored is a link beside the journals, to a directory from which any cluster can restart the job.
const stored = "stored"

// Keep records that the job can be restarted from a directory, in any cluster, so its journals must
// outlive the current run; Needed reports that. Keep creates no journals.
//
// Expected errors: those of the file system.
func Keep(c Config, dir string) error { return makeLinks(c, stored, dir) }

// Unkeep undoes Keep: the directory has nothing from which the job could be restarted.
//
// Expected errors: those of the file system.
func Unkeep(c Config, dir string) error {
	if err := CheckVersion(c); err != nil {
		return err
	}
	var errs []error
	for _, name := range c.Places() {
		link := filepath.Join(name, stored)
		if to, err := os.Readlink(link); err == nil && to == dir {
			errs = append(errs, os.Remove(link))
		}
	}
	return errors.Join(errs...)
}

// Needed reports whether the journals are kept for a directory, and whether a process has them
// open, as every running job does. The latter cannot be seen on a file system without locks.
//
// Expected errors: those of the file system; then they may be needed.
func Needed(c Config) (kept, open bool, err error) {
	if err := CheckVersion(c); err != nil {
		return false, false, err
	}
	var errs []error
	for _, name := range c.Places() {
		_, err := os.Lstat(filepath.Join(name, stored))
		kept = kept || err == nil
		if err != nil && !vfs.Absent(err) {
			errs = append(errs, err)
		}
		f, err := os.Open(filepath.Join(name, store.Counter))
		if err == nil {
			open = open || store.IsOpen(f)
			err = f.Close()
		}
		if err != nil && !vfs.Absent(err) {
			errs = append(errs, err)
		}
	}
	return kept, open, errors.Join(errs...)
}

// Existing lists the directories of the journals, and reports whether a rollback has begun in one of them and
// not finished. It changes nothing.
//
// Expected errors: those of CheckVersion and of the file system.
func Existing(c Config) (dirs []string, unfinished bool, _ error) {
	errs := []error{CheckVersion(c)}
	for _, place := range slices.Compact(slices.Sorted(slices.Values(c.AllPlaces()))) {
		if _, err := os.Lstat(place); vfs.Absent(err) {
			continue
		}
		dirs = append(dirs, place)
		if mark, err := os.Lstat(filepath.Join(place, store.Playing)); err == nil {
			unfinished = unfinished || mark.Size() > 0
		} else if !vfs.Absent(err) {
			errs = append(errs, err)
		}
	}
	return dirs, unfinished, errors.Join(errs...)
}

// SharedDir returns a path for a directory that all nodes of a job see, and that is removed with its journals;
// "" if it has no journal. Files in that directory count as deleted.
func SharedDir(c Config) string {
	for _, place := range c.Places() {
		if unix.Access(place, unix.W_OK) == nil {
			return path.Join(place, store.Files)
		}
	}
	return ""
}

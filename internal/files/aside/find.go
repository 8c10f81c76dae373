package aside

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/job"
)

// ListAll returns the items of those stores that belong to the caller. Another user's manifest could make
// Restore write anywhere.
//
// Expected errors: as List; the items of the other stores are returned with them.
func ListAll(stores []string) (all []Item, err error) {
	for _, dir := range slices.Compact(slices.Sorted(slices.Values(stores))) {
		var st unix.Stat_t
		if unix.Lstat(dir, &st) == nil && int(st.Uid) != os.Geteuid() {
			continue
		}
		items, failed := List(dir)
		all, err = append(all, items...), errors.Join(err, failed)
	}
	return all, err
}

// Find returns the items that came from below dir or are stored in it, whichever job set them aside.
// A store is in a job's directory or above it. dir is absolute and has no links.
//
// Expected errors: as ListAll.
func Find(dir string) ([]Item, error) {
	var stores []string
	here := []string{dir} // and the stores that links in it lead to
	for at, below := dir, ""; at != below; at, below = filepath.Dir(at), at {
		entries, err := os.ReadDir(at)
		if err != nil && (at == dir || !errors.Is(err, fs.ErrPermission)) {
			return nil, err
		}
		for _, e := range entries {
			if e.IsDir() && strings.HasPrefix(e.Name(), Prefix) {
				stores = append(stores, filepath.Join(at, e.Name()))
			}
		}
		linked := Linked(filepath.Join(at, Prefix))
		if stores = append(stores, linked...); at == dir {
			here = append(here, linked...)
		}
	}
	items, err := ListAll(stores)
	return slices.DeleteFunc(items, func(it Item) bool {
		return !job.Within(it.Path, []string{dir}) && !job.Within(it.File, here)
	}), err
}

// Linked returns the stores on other file systems to which the links with a prefix lead. It removes the links to those
// that are gone.
func Linked(prefix string) (stores []string) {
	entries, _ := os.ReadDir(filepath.Dir(prefix)) // then there are none
	for _, e := range entries {
		link := filepath.Join(filepath.Dir(prefix), e.Name())
		if e.Type() != fs.ModeSymlink || !strings.HasPrefix(link, prefix) {
			continue
		}
		store, err := os.Readlink(link)
		if err != nil || !strings.HasPrefix(filepath.Base(store), Prefix) {
			continue
		}
		if _, err := os.Lstat(store); errors.Is(err, fs.ErrNotExist) && unix.Access(filepath.Dir(store), unix.F_OK) == nil {
			_ = os.Remove(link) // else the next call does
		} else {
			stores = append(stores, store)
		}
	}
	return stores
}

package store

import (
	"cmp"
	"errors"
	"maps"
	"path"
	"slices"

	"github.com/lampause/lampause/journal/internal/vfs"
)

// Index has the records of an epoch that describe its file tree. It is not safe for concurrent use.
type Index struct {
	e *Epoch

	Names  map[vfs.ID]map[string]vfs.ID // by directory
	Inodes map[vfs.ID]Attributes
	Tops   map[vfs.ID]string
	Again  map[vfs.ID]vfs.ID // files that are gone, and what was made in their place
	Losses []string          // the texts of those records
	Whole  bool              // no record is missing: a file without one is new
}

// Read fills the index from the journal of an epoch.
func (x *Index) Read(e *Epoch) error {
	x.Names, x.Inodes, x.Tops = map[vfs.ID]map[string]vfs.ID{}, map[vfs.ID]Attributes{}, map[vfs.ID]string{}
	x.e, x.Again, x.Losses = e, map[vfs.ID]vfs.ID{}, nil
	var damaged error
	err := errors.Join(
		x.Records(again, func(id vfs.ID, text string) { x.Again[id] = vfs.ID(text) }),
		x.Records(Tops, func(id vfs.ID, text string) { x.Tops[id] = text }),
		x.Records(Inodes, func(id vfs.ID, text string) {
			a, err := parseAttributes(text)
			x.Inodes[id], damaged = a, cmp.Or(damaged, err)
		}),
		x.Records(Losses, func(_ vfs.ID, text string) { x.Losses = append(x.Losses, text) }),
		x.Records(Names, func(dir vfs.ID, _ string) { x.Names[dir] = map[string]vfs.ID{} }))
	for dir, in := range x.Names {
		err = cmp.Or(err, x.Records(Record(Names, dir), func(name vfs.ID, text string) { in[veil(string(name))] = x.Now(vfs.ID(text)) }))
	}
	w, unseen := x.e.Dir.Look(Whole)
	x.Whole = w.ID != vfs.Nothing
	return cmp.Or(err, damaged, unseen)
}

// Records goes through the records of a kind or group, in order.
func (x *Index) Records(group string, each func(id vfs.ID, text string)) error {
	all, err := x.e.Table.List(group)
	for _, name := range slices.Sorted(maps.Keys(all)) {
		each(vfs.ID(name), all[name])
	}
	return err
}

// Now returns the current ID of a file of the epoch, which may have been recreated.
func (x *Index) Now(id vfs.ID) vfs.ID {
	for {
		next, ok := x.Again[id]
		if !ok {
			return id
		}
		id = next
	}
}

// PathOf returns where a file was, as far as the records tell.
func (x *Index) PathOf(id vfs.ID) string {
	if top, ok := x.Tops[id]; ok {
		return top
	}
	for dir, in := range x.Names {
		for name, to := range in {
			if to == id {
				return path.Join(x.PathOf(dir), name)
			}
		}
	}
	return "file " + string(id)
}

// MadeIn returns the names that the job has made in a new directory.
func (x *Index) MadeIn(dir vfs.ID) (map[string]bool, error) {
	known := map[string]bool{}
	return known, x.Records(Record(Made, dir), func(name vfs.ID, _ string) { known[veil(string(name))] = true })
}

// Named returns the files that had a name or were a top at the epoch, as far as there are records.
// Other files with a record were open without a name: they have kept another one, or are new.
func (x *Index) Named() map[vfs.ID]bool {
	all := map[vfs.ID]bool{}
	for id := range x.Tops {
		all[id] = true
	}
	for _, in := range x.Names {
		for _, id := range in {
			all[x.Now(id)] = true
		}
	}
	return all
}

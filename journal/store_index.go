package journal

import (
	"cmp"
	"errors"
	"maps"
	"path"
	"slices"
)

// index has the records of an epoch that describe its file tree. It is not safe for concurrent use.
type index struct {
	e *diskEpoch

	names  map[fileID]map[string]fileID // by directory
	inodes map[fileID]attributes
	tops   map[fileID]string
	again  map[fileID]fileID // files that are gone, and what was made in their place
	losses []string          // the texts of those records
	whole  bool              // no record is missing: a file without one is new
}

// read fills the index from the journal of an epoch.
func (x *index) read(e *diskEpoch) error {
	x.names, x.inodes, x.tops = map[fileID]map[string]fileID{}, map[fileID]attributes{}, map[fileID]string{}
	x.e, x.again, x.losses = e, map[fileID]fileID{}, nil
	var damaged error
	err := errors.Join(
		x.records(again, func(id fileID, text string) { x.again[id] = fileID(text) }),
		x.records(tops, func(id fileID, text string) { x.tops[id] = text }),
		x.records(inodes, func(id fileID, text string) {
			a, err := parseAttributes(text)
			x.inodes[id], damaged = a, cmp.Or(damaged, err)
		}),
		x.records(losses, func(_ fileID, text string) { x.losses = append(x.losses, text) }),
		x.records(names, func(dir fileID, _ string) { x.names[dir] = map[string]fileID{} }))
	for dir, in := range x.names {
		err = cmp.Or(err, x.records(record(names, dir), func(name fileID, text string) { in[veil(string(name))] = x.now(fileID(text)) }))
	}
	w, unseen := x.e.dir.look(whole)
	x.whole = w.id != nothing
	return cmp.Or(err, damaged, unseen)
}

// records goes through the records of a kind or group, in order.
func (x *index) records(group string, each func(id fileID, text string)) error {
	all, err := x.e.table.List(group)
	for _, name := range slices.Sorted(maps.Keys(all)) {
		each(fileID(name), all[name])
	}
	return err
}

// now returns the current ID of a file of the epoch, which may have been recreated.
func (x *index) now(id fileID) fileID {
	for {
		next, ok := x.again[id]
		if !ok {
			return id
		}
		id = next
	}
}

// pathOf returns where a file was, as far as the records tell.
func (x *index) pathOf(id fileID) string {
	if top, ok := x.tops[id]; ok {
		return top
	}
	for dir, in := range x.names {
		for name, to := range in {
			if to == id {
				return path.Join(x.pathOf(dir), name)
			}
		}
	}
	return "file " + string(id)
}

// madeIn returns the names that the job has made in a new directory.
func (x *index) madeIn(dir fileID) (map[string]bool, error) {
	known := map[string]bool{}
	return known, x.records(record(made, dir), func(name fileID, _ string) { known[veil(string(name))] = true })
}

// named returns the files that had a name or were a top at the epoch, as far as there are records.
// Other files with a record were open without a name: they have kept another one, or are new.
func (x *index) named() map[fileID]bool {
	all := map[fileID]bool{}
	for id := range x.tops {
		all[id] = true
	}
	for _, in := range x.names {
		for _, id := range in {
			all[x.now(id)] = true
		}
	}
	return all
}

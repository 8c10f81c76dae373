package fileid

import "slices"

// Change is the real status of a file at an epoch, and after a restore to that epoch. Was.Ctime is 0 if the file is
// to show its real ctime.
type Change struct {
	Was Status `json:"was"`
	Now Status `json:"now"`
}

// Visible reports whether a program could notice the change.
func (c Change) Visible() bool {
	return c.Was.ID != c.Now.ID || c.Was.Ctime != 0 && c.Was.Ctime != c.Now.Ctime
}

// DeviceChange is the real number of a file system at an epoch, and that of the one in its place after a restore.
type DeviceChange struct{ Was, Now uint64 }

// Restore describes what a restore has done to the files of an epoch.
type Restore struct {
	// Apart has qualified the present device numbers in the other fields.
	Apart Mounts
	// Devices has the file systems that have survived before those that replace others. Of several entries with
	// the same Now, the first counts.
	Devices []DeviceChange
	// Played are the changes by a playback of the journal, in order. Both sides have the present device number.
	Played []Change
	// Files are the changes that the image reveals. They overrule Played.
	Files []Change
	// Complete lists devices, by their numbers at the epoch, of which Files has all that the job knows. Their
	// old entries are dropped, or the table would grow with every move.
	Complete []uint64
}

// After returns the table that follows a restore to an epoch at which t was in force.
func (t *Table) After(r *Restore) *Table {
	b := builder{Table: newTable(), holders: map[ID]ID{}}
	b.apart = r.Apart
	used := map[device]bool{}
	for _, c := range r.Devices {
		if _, done := b.devices[c.Now]; done {
			continue
		}
		d := t.findDevice(c.Was)
		for used[d] {
			d.part++
		}
		b.devices[c.Now], b.taken[d.shown], used[d] = d, true, true
	}
	if t != nil {
		b.inherit(t, r.Complete)
	}
	for _, c := range r.Played {
		c.Was.ID = b.renumber(c.Was.ID)
		b.add(c.Now, t.lookUp(c.Was))
	}
	for _, c := range r.Files {
		b.add(c.Now, t.Show(c.Was))
	}
	return b.Table
}

// builder fills a table whose devices are set.
type builder struct {
	*Table
	holders map[ID]ID // the inverse of ids
}

// inherit copies the entries of old, except those of some devices.
func (b *builder) inherit(old *Table, except []uint64) {
	dropped := func(id ID) bool {
		return slices.ContainsFunc(except, func(dev uint64) bool { return old.findDevice(dev) == device{id.Dev, id.Ino >> partShift} })
	}
	for id, shown := range old.ids {
		if !dropped(id) {
			b.assign(id, shown)
		}
	}
	for id, c := range old.ctimes {
		if !dropped(id) {
			b.ctimes[id] = c
		}
	}
}

// add has a file with the real status now shown with the status want.
func (b *builder) add(now, want Status) {
	id := b.renumber(now.ID)
	b.assign(id, want.ID)
	if want.Ctime != 0 && want.Ctime != now.Ctime {
		b.ctimes[id] = ctime{now.Ctime, now.Mtime, want.Ctime}
	}
}

// assign gives id the identity shown, in exchange with whichever file has that.
func (b *builder) assign(id, shown ID) {
	holder, freed := shown, id
	if other, ok := b.holders[shown]; ok {
		holder = other
	}
	if other, ok := b.ids[id]; ok {
		freed = other
	}
	b.set(holder, freed)
	b.set(id, shown)
}

func (b *builder) set(id, shown ID) {
	if id == shown {
		delete(b.ids, id)
		delete(b.holders, id)
		return
	}
	b.ids[id], b.holders[shown] = shown, id
}

// Package fileid computes the device numbers, inode numbers and change times that a restored job is shown.
//
// Programs remember files by device and inode number, and detect changes by the ctime. No user can set these, so a
// restore that recreates or rewrites a file changes them. A [Table] translates the real values into those that the job
// saw, in two steps. The first renumbers devices. The second is a permutation: if a file is shown under the number of
// another, that other one is shown under a number that became free. Both steps are injective, so no two files share
// an identity, and the table needs no update when the job creates or removes files.
//
// The package makes no system calls. Package identity collects the facts, and view/stat answers the job's calls.
package fileid

import (
	"cmp"
	"encoding/json"
	"errors"
	"maps"
	"slices"
)

// ID is the identity of a file.
type ID struct {
	Dev uint64 `json:"dev"`
	Ino uint64 `json:"ino"`
}

// Status is what stat(2) says about the identity of a file and its last change. Times are in nanoseconds.
type Status struct {
	ID
	Ctime int64 `json:"ctime_ns,omitempty"` // 0: unknown
	Mtime int64 `json:"mtime_ns,omitempty"`
}

// Table translates the status of files. It is immutable. A nil Table changes nothing.
type Table struct {
	apart   Mounts
	devices map[uint64]device // by real number
	taken   map[uint64]bool   // the numbers under which devices are shown

	// The keys have passed through devices, so they hold on every node.
	ids    map[ID]ID
	ctimes map[ID]ctime
}

// Mounts are the ids of bind mounts that count as file systems of their own. They have scratch files that the job knew on
// another device than the rest of that file system.
type Mounts []uint64

// Qualify returns the device number that counts as the real one for a file on a mount.
func (m Mounts) Qualify(dev, mount uint64) uint64 {
	return dev | uint64(slices.Index(m, mount)+1)<<partShift
}

// Apart returns the mounts whose device numbers have to be qualified for Show.
func (t *Table) Apart() Mounts {
	if t == nil {
		return nil
	}
	return t.apart
}

// device says how a file system is shown. Several are shown under one number if the job knew them as one file system.
// Then part, in the highest byte of the inode numbers, keeps their files apart.
type device struct{ shown, part uint64 }

const (
	partShift = 56
	// spareDevices is the distance to a device number that Linux never gives out: its major numbers have 12 bits.
	spareDevices = 1 << 44
)

// ctime replaces the change time of a file while it has the given real times. The modification time reveals a write
// within the same second, where the file system has no finer times.
type ctime struct{ actual, mtime, shown int64 }

func newTable() *Table {
	return &Table{devices: map[uint64]device{}, taken: map[uint64]bool{}, ids: map[ID]ID{}, ctimes: map[ID]ctime{}}
}

// Show returns the status that the job is to see of a file.
func (t *Table) Show(s Status) Status {
	s.ID = t.renumber(s.ID)
	return t.lookUp(s)
}

// findDevice returns how a file system is shown, also one that was mounted after the restore.
func (t *Table) findDevice(dev uint64) device {
	if t == nil {
		return device{shown: dev}
	}
	if d, ok := t.devices[dev]; ok {
		return d
	}
	for t.taken[dev] {
		dev += spareDevices
	}
	return device{shown: dev}
}

// renumber is the first step of Show.
func (t *Table) renumber(id ID) ID {
	d := t.findDevice(id.Dev)
	return ID{d.shown, id.Ino ^ d.part<<partShift}
}

// lookUp is the second step of Show.
func (t *Table) lookUp(s Status) Status {
	if t == nil {
		return s
	}
	if c, ok := t.ctimes[s.ID]; ok && c.actual == s.Ctime && c.mtime == s.Mtime {
		s.Ctime = c.shown
	}
	if id, ok := t.ids[s.ID]; ok {
		s.ID = id
	}
	return s
}

// storedTable is a Table in images and messages. A table may have millions of rows, so their fields have no names.
type storedTable struct {
	Apart   Mounts      `json:"apart,omitempty"`
	Devices [][3]uint64 `json:"devices,omitempty"` // real number, shown number, part
	IDs     [][4]uint64 `json:"ids,omitempty"`     // device and inode; those that are shown
	Ctimes  [][5]uint64 `json:"ctimes,omitempty"`  // device and inode; real ctime and mtime; shown ctime
}

func compareIDs(a, b ID) int { return cmp.Or(cmp.Compare(a.Dev, b.Dev), cmp.Compare(a.Ino, b.Ino)) }

// MarshalJSON implements json.Marshaler.
func (t *Table) MarshalJSON() ([]byte, error) {
	s := storedTable{Apart: t.apart}
	for _, dev := range slices.Sorted(maps.Keys(t.devices)) {
		s.Devices = append(s.Devices, [3]uint64{dev, t.devices[dev].shown, t.devices[dev].part})
	}
	for _, id := range slices.SortedFunc(maps.Keys(t.ids), compareIDs) {
		s.IDs = append(s.IDs, [4]uint64{id.Dev, id.Ino, t.ids[id].Dev, t.ids[id].Ino})
	}
	for _, id := range slices.SortedFunc(maps.Keys(t.ctimes), compareIDs) {
		c := t.ctimes[id]
		s.Ctimes = append(s.Ctimes, [5]uint64{id.Dev, id.Ino, uint64(c.actual), uint64(c.mtime), uint64(c.shown)})
	}
	return json.Marshal(s)
}

// UnmarshalJSON implements json.Unmarshaler.
func (t *Table) UnmarshalJSON(text []byte) error {
	var s storedTable
	if err := json.Unmarshal(text, &s); err != nil {
		return err
	}
	*t = *newTable()
	t.apart = s.Apart
	for _, row := range s.Devices {
		t.devices[row[0]], t.taken[row[1]] = device{row[1], row[2]}, true
	}
	shown := map[ID]bool{}
	for _, row := range s.IDs {
		t.ids[ID{row[0], row[1]}], shown[ID{row[2], row[3]}] = ID{row[2], row[3]}, true
	}
	for id := range t.ids {
		if !shown[id] {
			return errors.New("the table of file identities gives two files the same one")
		}
	}
	for _, row := range s.Ctimes {
		t.ctimes[ID{row[0], row[1]}] = ctime{int64(row[2]), int64(row[3]), int64(row[4])}
	}
	return nil
}

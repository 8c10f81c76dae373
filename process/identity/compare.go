package identity

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/base/progress"
	"github.com/lampause/lampause/internal/files/fileid"
	"github.com/lampause/lampause/internal/kernel/procfs"
)

// Restored is a pod whose files and processes are back at an epoch, and which does not run yet.
type Restored struct {
	Init    int                        // our pid of its init
	Record  *fileid.Record             // of the epoch
	Played  map[uint64][]fileid.Change // from journal.ListRewrites
	Rebuilt bool                       // its processes are new
}

// Result says what the processes have to be shown.
type Result struct {
	Table  *fileid.Table
	Needed bool // without the table, the job could notice the restore
	// Renumbered names the job's files that have another identity. Those of the journal share one entry, as it lists no paths.
	Renumbered []string
}

// comparison collects the differences between an epoch and the present.
type comparison struct {
	Restored
	result  Result
	changes fileid.Restore

	survived []fileid.DeviceChange // by files that have kept their inode numbers
	replaced []fileid.DeviceChange // by scratch directories that were recreated
	scratch  map[uint64]bool       // devices of the epoch with scratch files
}

// Compare looks at the files of the pod.
//
// Expected errors: those of the file systems.
func (r Restored) Compare() (Result, error) {
	c, record := comparison{Restored: r, scratch: map[uint64]bool{}}, r.Record
	var now Recorder
	if err := now.AddMounts(r.Init); err != nil {
		return Result{}, err
	}
	if !record.Contained { // a container sees the files through other mounts
		c.changes.Apart = findApart(procfs.Root(r.Init), record, now.Record.Mounts)
	}
	qualifyMounts(c.changes.Apart, now.Record.Mounts)
	for i := range record.Files {
		if err := c.compareFile(&record.Files[i]); err != nil {
			return Result{}, err
		}
		progress.Made()
	}
	for _, dev := range slices.Sorted(maps.Keys(r.Played)) {
		c.changes.Played = append(c.changes.Played, r.Played[dev]...)
	}
	if slices.ContainsFunc(c.changes.Played, func(p fileid.Change) bool { return p.Was.ID != p.Now.ID }) {
		c.result.Renumbered = append(c.result.Renumbered, "files that the job removed after its checkpoint")
	}
	c.matchDevices(now.Record.Mounts)
	c.result.Needed = c.result.Needed || record.Table != nil || slices.ContainsFunc(c.changes.Played, fileid.Change.Visible)
	c.result.Table = record.Table.After(&c.changes)
	return c.result, nil
}

// locate returns the present status of a recorded file, and its name for the user; "" if it is gone.
func (c *comparison) locate(f *fileid.File, st *unix.Stat_t) (name string, err error) {
	switch root := procfs.Root(c.Init); {
	case f.Place != nil:
		name = string(f.Place)
		err = unix.Lstat(root+name, st)
	case f.Link != "":
		if name, err = os.Readlink(root + "/proc/" + f.Link); err == nil {
			err = unix.Stat(root+"/proc/"+f.Link, st)
		}
	default:
		name = string(f.Mapped)
		// The user may have replaced the file. Survivors then keep the old one, and rebuilt processes get a copy.
		if err = unix.Stat(root+name, st); err == nil && (st.Size != f.Size || !c.Rebuilt && st.Ino != f.Ino) {
			err = unix.ENOENT
		}
	}
	if errno, _ := errors.AsType[unix.Errno](err); slices.Contains([]unix.Errno{unix.ENOENT, unix.ENOTDIR, unix.EACCES, unix.ESTALE, unix.ELOOP}, errno) {
		return "", nil
	}
	if err != nil {
		return "", fmt.Errorf("look at %s: %w", cmp.Or(name, f.Link), err)
	}
	return name, nil
}

func (c *comparison) compareFile(f *fileid.File) error {
	var st unix.Stat_t
	name, err := c.locate(f, &st)
	if name == "" || st.Mode&unix.S_IFMT != f.Mode&unix.S_IFMT {
		return err
	}
	st.Dev = qualifyFile(c.changes.Apart, procfs.Root(c.Init), f, st.Dev)
	change := fileid.Change{Was: f.Status, Now: describe(&st).Status}
	if ours := f.Stored || st.Ino != f.Ino; !ours || change.Now.Mtime != f.Mtime || st.Mode != f.Mode {
		change.Was.Ctime = 0 // the journal has rewritten it, or somebody has changed it
	}
	c.changes.Files = append(c.changes.Files, change)
	if !f.Auxiliary && change.Visible() {
		c.result.Needed = true
	}
	if f.IsData() && c.Record.Table.Show(f.Status).ID != change.Now.ID {
		c.result.Renumbered = append(c.result.Renumbered, name)
	}
	switch move := (fileid.DeviceChange{Was: f.Dev, Now: st.Dev}); {
	case f.Place == nil && st.Ino == f.Ino:
		c.survived = appendNew(c.survived, move)
	case f.Place != nil && f.Stored:
		c.replaced, c.scratch[f.Dev] = appendNew(c.replaced, move), true
	case len(c.Record.Mounts) == 0 && st.Nlink > 0: // see Complete
		c.replaced = appendNew(c.replaced, move)
	}
	return nil
}

func appendNew(list []fileid.DeviceChange, c fileid.DeviceChange) []fileid.DeviceChange {
	if slices.Contains(list, c) {
		return list
	}
	return append(list, c)
}

// matchDevices decides which file system of the epoch each present one stands for. As a rule that is the one with its
// mount point. But if scratch files have moved to another mount, and the job has nothing else there, that mount takes
// their device number, so that new files have the same as their directories.
func (c *comparison) matchDevices(now []fileid.Mount) {
	was, is := indexMounts(c.Record.Mounts), indexMounts(now)
	devices := c.survived
	for _, point := range slices.Sorted(maps.Keys(is)) {
		old, known := was[point]
		move := fileid.DeviceChange{Was: old, Now: is[point]}
		_, journaled := c.Played[move.Now]
		receives := slices.ContainsFunc(c.replaced, func(r fileid.DeviceChange) bool { return r.Now == move.Now })
		if known && (journaled || !receives || slices.Contains(c.replaced, move)) {
			devices = append(devices, move)
		}
	}
	c.changes.Devices = slices.Concat(devices, c.replaced)
	// A scratch file can be renamed out of the image's sight only into a directory that has a journal.
	for _, move := range c.changes.Devices {
		if _, journaled := c.Played[move.Now]; journaled {
			delete(c.scratch, move.Was)
		}
	}
	if c.Rebuilt && len(c.Played) > 0 {
		c.changes.Complete = slices.Collect(maps.Keys(c.scratch))
	}
}

// indexMounts returns the device of the topmost mount at each point.
func indexMounts(all []fileid.Mount) map[string]uint64 {
	devices := map[string]uint64{}
	for _, m := range all {
		devices[string(m.Point)] = m.Dev
	}
	return devices
}

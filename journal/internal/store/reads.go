package store

import (
	"errors"
	"fmt"
	"os"
	"path"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal/internal/vfs"
)

// ReadsPrefix begins the names of the logs in an epoch of a job's first volume: one for each process that records, with the
// first reading of each file. A playback moves the readings of the lost work into the list owed. Each stays
// there, also through later epochs, until the job has opened its file again.
const ReadsPrefix = "reads-"

// OwedAt returns the path of that list in a place.
func OwedAt(n job.Epoch) string { return path.Join(EpochName(n), "owed") }

// Reading is the version of a file that the job has opened for reading.
type Reading struct {
	Ino, Size    uint64
	Mtime, Ctime int64  // in nanoseconds; both 0 if the job has made that version itself, or there was no file
	Sum          uint64 // XXH3 of all contents; 0: not known
	Boot         string // vfs.BootID, for a file of a node's own that has no journal
}

// Readings are those of some paths, as the job has named them.
type Readings map[string][]Reading

// AppendLine adds r to a log.
func (r Reading) AppendLine(log []byte, name string) []byte {
	return fmt.Appendf(log, "%d %d %d %d %x %q %q\n", r.Ino, r.Size, r.Mtime, r.Ctime, r.Sum, r.Boot, name)
}

// IsVoid reports whether r says only that the job has opened the path.
func (r Reading) IsVoid() bool { return r.Mtime == 0 && r.Ctime == 0 }

// load adds the lines of a file in a directory. A node that died may have left the last one incomplete.
func (all Readings) load(dir int, name string) error {
	text, err := os.ReadFile(vfs.PathIn(dir, name))
	for line := range strings.Lines(string(text)) {
		var r Reading
		var name string
		if _, err := fmt.Sscanf(line, "%d %d %d %d %x %q %q\n", &r.Ino, &r.Size, &r.Mtime, &r.Ctime, &r.Sum, &r.Boot, &name); err == nil {
			all[name] = append(all[name], r)
		}
	}
	if vfs.Vanished(err) {
		return nil
	}
	return err
}

// LoadOwed returns the readings of lost work that the job had not repeated when it began an epoch, or returned to it.
func (v *Volume) LoadOwed(n job.Epoch) (Readings, error) {
	all, name := Readings{}, OwedAt(n)
	if v.Remote {
		vfs.AskAgain(v.Place.FD, name)
	}
	return all, all.load(v.Place.FD, name)
}

// LoadReadings returns the readings of an epoch, and the names of their logs.
func (v *Volume) LoadReadings(n job.Epoch) (all Readings, logs []string, err error) {
	if all = (Readings{}); v.Remote {
		_, _ = vfs.StatFresh(v.Place.FD, EpochName(n)) // so that it is listed anew
	}
	names, err := vfs.List(v.Place.FD, EpochName(n))
	for _, name := range names {
		if strings.HasPrefix(name, ReadsPrefix) {
			logs = append(logs, path.Join(EpochName(n), name))
			err = errors.Join(err, all.load(v.Place.FD, logs[len(logs)-1]))
		}
	}
	return all, logs, err
}

// StoreOwed replaces the list of an epoch, in one step.
func (v *Volume) StoreOwed(n job.Epoch, all Readings) error {
	name := OwedAt(n)
	if len(all) == 0 {
		if err := v.Disk.Unlink(v.Place.FD, name); !vfs.Vanished(err) {
			return err
		}
		return nil
	}
	var text []byte
	for name, versions := range all {
		for _, r := range versions {
			text = r.AppendLine(text, name)
		}
	}
	return v.WithRoom(func() error {
		f, err := v.Disk.Create(v.Place.FD, name+".new", unix.O_TRUNC)
		if err != nil {
			return err
		}
		if err := errors.Join(v.Disk.Write(f, text, 0), f.Close()); err != nil {
			return err
		}
		return v.Disk.Rename(v.Place.FD, name+".new", v.Place.FD, name, 0)
	})
}

// PassOwed gives a new epoch what the job still owes from the one before.
func (v *Volume) PassOwed(from, to job.Epoch) error {
	left, err := v.LoadOwed(from)
	if err != nil || len(left) == 0 {
		return err
	}
	repeated, _, err := v.LoadReadings(from)
	for name := range repeated {
		delete(left, name)
	}
	return errors.Join(err, v.StoreOwed(to, left))
}

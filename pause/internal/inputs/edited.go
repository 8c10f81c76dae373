package inputs

import (
	"context"
	"os"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/job"
)

// Edited names the inputs that were edited in place, in the file tree root. exempt has patterns for job.Exempt.
func Edited(ctx context.Context, root string, all []Held, exempt []string) (notes []job.Note) {
	ctx, cancel := context.WithTimeout(ctx, hashTime)
	defer cancel()
	for i := range all {
		r := &all[i]
		if !job.Exempt(r.Path, exempt) && r.edited(ctx, root) {
			notes = append(notes, job.Notef(job.NoteFile, "%s was edited while the job had it open, so the repeated work may read other bytes (if that is intended, pass --files-exempt)", r.Path))
		}
	}
	return notes
}

// Held is an input that the processes had open or mapped at the epoch.
type Held struct{ image.Input }

// HeldBy returns the inputs that the processes of m hold themselves and not as a copy.
func HeldBy(m *image.Manifest) (all []Held) {
	type file struct {
		path string
		ino  uint64
	}
	offsets := map[file][]int64{}
	for i := range m.Descriptions {
		if d := &m.Descriptions[i]; d.File != nil && d.Flags&unix.O_ACCMODE != unix.O_WRONLY {
			f := file{d.Path, d.File.Ino}
			offsets[f] = append(offsets[f], d.File.Offset)
		}
	}
	for _, c := range m.Processes {
		for i := range c.Maps {
			if v := c.Maps[i].File; v != nil {
				f := file{v.Path, v.Ino}
				offsets[f] = append(offsets[f], 0)
			}
		}
	}
	for _, in := range m.Inputs {
		at := offsets[file{in.Path, in.Ino}]
		partly := slices.ContainsFunc(at, func(n int64) bool { return n > 0 && n < in.Size-1 })
		// Fortran opens its inputs for writing, too. Other such files are the journal's business.
		if examined := in.Changed != 0; examined && len(at) > 0 && (!in.Writable || in.Copy != 0 && partly) {
			all = append(all, Held{in})
		}
	}
	return all
}

// edited reports whether the bytes that the file had at the epoch may have changed. Only the checksum of all of them
// disproves that, if it can be read until ctx ends.
func (r *Held) edited(ctx context.Context, root string) bool {
	var st unix.Stat_t
	if unix.Stat(root+r.Path, &st) != nil || st.Ino != r.Ino { // the processes keep the old file
		return false
	}
	askServer := unix.Statx(unix.AT_FDCWD, root+r.Path, unix.AT_STATX_FORCE_SYNC, unix.STATX_BASIC_STATS, &unix.Statx_t{})
	if askServer != nil || unix.Stat(root+r.Path, &st) != nil || r.SameVersion(&st) {
		return false
	}
	if st.Size < r.Size || r.Sum == 0 {
		return true
	}
	fd, err := image.OpenPath(root, r.Path, unix.O_RDONLY|unix.O_NONBLOCK, 0)
	if err != nil {
		return true
	}
	f := os.NewFile(uintptr(fd), r.Path)
	defer func() { _ = f.Close() }() // read only
	sum, err := new(image.InputSum).Continue(ctx, f, r.Size)
	return err != nil || sum != r.Sum
}

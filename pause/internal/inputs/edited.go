package inputs

import (
	"context"
	"os"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/job"
)

// largestControl is the size up to which an input may be a control file, which a program polls and its user edits.
const largestControl = 4096

// Edited names the inputs that were edited in place, in the file tree root. exempt has patterns for job.Exempt.
func Edited(ctx context.Context, root string, all []Held, exempt []string) (notes []job.Note) {
	ctx, cancel := context.WithTimeout(ctx, hashTime)
	defer cancel()
	for i := range all {
		r := &all[i]
		if job.Exempt(r.Path, exempt) {
			continue
		}
		switch edited, proven := r.edited(ctx, root); {
		case proven && (r.partly || r.Private || r.unread && r.Size > largestControl):
			notes = append(notes, job.Notef(job.NoteFile, "%s was edited while the job was reading it, so the repeated work may read other bytes (if that is intended, pass --files-exempt)", r.Path))
		case edited:
			notes = append(notes, job.Notef(job.NoteDoubt, "%s was written to since the checkpoint; the job reads it as it is now", r.Path))
		}
	}
	return notes
}

// Held is an input, and how far the processes had got with it at the epoch.
type Held struct {
	image.Input
	unread bool // it is mapped, or a descriptor has more than a final newline ahead
	partly bool // such a descriptor has left the start
}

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
		r := Held{
			Input:  in,
			unread: slices.ContainsFunc(at, func(n int64) bool { return n < in.Size-1 }),
			partly: slices.ContainsFunc(at, func(n int64) bool { return n > 0 && n < in.Size-1 }),
		}
		// Fortran opens its inputs for writing, too. Other such files are the journal's business.
		if examined := in.Changed != 0; examined && len(at) > 0 && (!in.Writable || in.Copy != 0 && r.partly) {
			all = append(all, r)
		}
	}
	return all
}

// edited reports whether the bytes that the file had at the epoch may have changed, and whether that is proven.
// It is read in full until ctx ends.
func (r *Held) edited(ctx context.Context, root string) (edited, proven bool) {
	var st unix.Stat_t
	if unix.Stat(root+r.Path, &st) != nil || st.Ino != r.Ino { // the processes keep the old file
		return false, false
	}
	askServer := unix.Statx(unix.AT_FDCWD, root+r.Path, unix.AT_STATX_FORCE_SYNC, unix.STATX_BASIC_STATS, &unix.Statx_t{})
	if askServer != nil || unix.Stat(root+r.Path, &st) != nil || r.SameVersion(&st) {
		return false, false
	}
	if st.Size < r.Size {
		return true, true
	}
	fd, err := image.OpenPath(root, r.Path, unix.O_RDONLY|unix.O_NONBLOCK, 0)
	if err != nil {
		return true, false
	}
	f := os.NewFile(uintptr(fd), r.Path)
	defer func() { _ = f.Close() }() // read only
	if sample, err := image.SumFile(fd, r.Size, false); err != nil || sample != r.Sample {
		return true, err == nil
	}
	if r.Sum != 0 {
		if sum, err := new(image.InputSum).Continue(ctx, f, r.Size); err == nil {
			return sum != r.Sum, sum != r.Sum
		}
	}
	return st.Size == r.Size, false
}

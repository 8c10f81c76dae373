// Package inputs identifies the programs, libraries and input files of a pod, keeps copies of them in
// its images, and finds those that were edited since an epoch. It reads files, so none of it runs in the stall.
package inputs

import (
	"cmp"
	"context"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/files/syspath"
	"github.com/lampause/lampause/job"
)

// A checksum tells a copy of an input from another file. Each input is read once for that, after the stall.
const (
	hashTime    = 5 * time.Second // for large inputs, at each checkpoint; the next one continues
	largestHash = 16 << 30
)

// Cache remembers what was read of a pod's files, so that each is read once and not at every checkpoint.
// It is safe for concurrent use. The exported fields are those of pause.Config.
type Cache struct {
	Own            []string
	KeepInputs     bool
	ImagesInMemory bool
	Started        time.Time

	reading sync.Mutex // guards mapped
	mapped  map[string]identified

	mu    sync.Mutex
	known map[string]inputFile // of the last epoch, by path
	tight bool                 // an image with copies has not fitted on its disk

	programs map[image.MappedFile]uint64 // of the last epoch: Helper.Copy, or 0 for those that are not ours
}

// inputFile is an input with what has been read of it.
type inputFile struct {
	image.Input
	program  bool  // some process has it as its executable
	users    bool  // the user can replace it
	readable bool  // it could be opened, and was as at the epoch
	volatile bool  // it was seen to change, so reading all of it would be wasted
	since    int64 // the modification time at which it was first seen with these contents
	sum      image.InputSum
}

// listInputs returns the inputs of m, smallest first, as far as m describes them. Files in the directories own
// are part of the image.
func listInputs(m *image.Manifest, own []string) []*inputFile {
	all, read := map[string]*inputFile{}, map[string]bool{}
	use := func(f *image.MappedFile, reads, writes bool) *inputFile {
		if all[f.Path] == nil {
			all[f.Path] = &inputFile{Input: image.Input{MappedFile: *f}}
			all[f.Path].Inside = ""
		}
		in := all[f.Path]
		read[f.Path], in.Writable = read[f.Path] || reads, in.Writable || writes
		in.BuildID, in.SHA256 = cmp.Or(in.BuildID, f.BuildID), cmp.Or(in.SHA256, f.SHA256)
		return in
	}
	for i := range m.Descriptions {
		d := &m.Descriptions[i]
		if d.Kind != image.FDFile || d.Object != 0 || d.Flags&unix.O_PATH != 0 || d.File.Mode&unix.S_IFMT != unix.S_IFREG {
			continue
		}
		in := use(&d.File.MappedFile, d.Flags&unix.O_ACCMODE != unix.O_WRONLY, d.Flags&unix.O_ACCMODE != unix.O_RDONLY)
		if s := d.File.Stamp; s != nil && s.Summed {
			in.Sample = s.Sum
		}
	}
	for i := range m.Processes {
		p := &m.Processes[i]
		for k := range p.Maps {
			if v := &p.Maps[k]; v.File != nil && v.Object == 0 {
				in := use(v.File, true, v.Shared && v.Prot&unix.PROT_WRITE != 0)
				in.Private, in.Code = in.Private || !v.Shared, in.Code || !v.Shared && v.Prot&unix.PROT_EXEC != 0
				in.program = in.program || p.Exe.Path == in.Path
			}
		}
	}
	for i := range m.Objects {
		if m.Objects[i].Kind == image.ObjectMapped {
			delete(all, m.Objects[i].Name)
		}
	}
	for i := range m.Places {
		if at := &m.Places[i]; at.Created && at.Stored() {
			delete(all, at.Path)
		}
	}
	maps.DeleteFunc(all, func(path string, _ *inputFile) bool {
		return !read[path] || image.ContainerOnly(path) || syspath.OfMachine(path) || job.Within(path, own) || isHelper(m, path)
	})
	return slices.SortedFunc(maps.Values(all), func(a, b *inputFile) int {
		return cmp.Or(cmp.Compare(a.Size, b.Size), cmp.Compare(a.Path, b.Path))
	})
}

// observed returns the files and directories in which the processes would notice that we read: by a lease or
// by inotify.
func observed(m *image.Manifest) map[string]bool {
	paths := map[string]bool{}
	for i := range m.Processes {
		for _, l := range m.Processes[i].Leases {
			paths[l.Path] = paths[l.Path] || !l.Plain()
		}
	}
	for i := range m.Descriptions {
		for _, w := range m.Descriptions[i].Watches {
			paths[w.Path] = paths[w.Path] || w.Mask&(unix.IN_ACCESS|unix.IN_OPEN|unix.IN_CLOSE_NOWRITE) != 0
		}
	}
	return paths
}

// Record sets m.Inputs, and writes the copies that KeepInputs asks for.
func (x *Cache) Record(ctx context.Context, root string, m *image.Manifest, w *image.Writer) error {
	x.mu.Lock() // not held meanwhile: a write that hangs must not block the next
	known, tight := x.known, x.tight
	x.mu.Unlock()
	// Manifest.CheckFiles covers the mapped files of others.
	list := slices.DeleteFunc(listInputs(m, x.Own), func(in *inputFile) bool {
		in.users = x.KeepInputs && in.isUsers(root)
		return in.Private && (in.Code || syspath.OfSystem(in.Path)) && !in.users && in.BuildID+in.SHA256 != ""
	})
	hashing, cancel := context.WithTimeout(ctx, hashTime)
	defer cancel()
	next, noticed := map[string]inputFile{}, observed(m)
	for _, in := range list {
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		if !noticed[in.Path] && !noticed[filepath.Dir(in.Path)] {
			in.examine(hashing, root, known[in.Path])
		}
		next[in.Path] = *in
	}
	x.mu.Lock()
	x.known = next
	x.mu.Unlock()
	kept := chooseCopies(list, x.Started, tight || x.ImagesInMemory)
	if !haveRoom(kept, w) {
		if kept = chooseCopies(list, x.Started, true); !haveRoom(kept, w) {
			kept = nil
		}
	}
	err := writeCopies(ctx, root, kept, w)
	for _, in := range list {
		m.Inputs = append(m.Inputs, in.Input)
	}
	return err
}

// Tighten keeps large copies out of later images: a checkpoint is worth more than they are.
func (x *Cache) Tighten() {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.tight = true
}

// isUsers reports whether the file is data, the program, or a library that the user can replace.
func (in *inputFile) isUsers(root string) bool {
	if syspath.OfSystem(in.Path) {
		return false
	}
	return !in.Code || in.program || syspath.Replaceable(root+in.Path)
}

// open opens the file for reading if it is still as at the epoch, and returns nil otherwise.
func (in *inputFile) open(root string) (*os.File, *unix.Stat_t) {
	fd, err := image.OpenPath(root, in.Path, unix.O_RDONLY|unix.O_NONBLOCK|unix.O_NOATIME, 0)
	if err != nil { // O_NOATIME is for the owner
		if fd, err = image.OpenPath(root, in.Path, unix.O_RDONLY|unix.O_NONBLOCK, 0); err != nil {
			return nil, nil
		}
	}
	f := os.NewFile(uintptr(fd), in.Path)
	st, same := in.stat(f)
	if !same {
		_ = f.Close() // read only
		return nil, nil
	}
	return f, st
}

// stat reports whether f is the file as it was at the epoch.
func (in *inputFile) stat(f *os.File) (st *unix.Stat_t, same bool) {
	st = &unix.Stat_t{}
	return st, unix.Fstat(int(f.Fd()), st) == nil && st.Mode&unix.S_IFMT == unix.S_IFREG && st.Ino == in.Ino && in.SameVersion(st)
}

// examine adds the checksums, starting from what the last epoch found at the path. A large file is read until
// ctx ends. One that cannot be read, or has changed since the stall, is known by its identity, size and time.
func (in *inputFile) examine(ctx context.Context, root string, last inputFile) {
	in.Dir, _ = image.Birth(root + filepath.Dir(in.Path)) // without it no file passes for a node's own copy
	f, st := in.open(root)
	if f == nil {
		return
	}
	defer func() { _ = f.Close() }() // read only
	now, err := *in, error(nil)
	now.Mode, now.Changed = st.Mode&0o777, st.Ctim.Nano()
	same := last.Ino == in.Ino && last.Birth == in.Birth
	now.volatile = same && (last.Size != in.Size || last.Written != in.Written)
	if same && !now.volatile && last.readable && last.Changed == now.Changed {
		now.Sample, now.sum = last.Sample, last.sum
	} else {
		now.Sample, err = image.SumFile(int(f.Fd()), in.Size, false)
	}
	small := in.Size <= largestData || in.Code && in.Size <= allCode
	if small {
		ctx = context.WithoutCancel(ctx)
	}
	if small || !now.volatile && in.Size <= largestHash {
		now.Sum, _ = now.sum.Continue(ctx, f, in.Size) // else it is 0, and the next epoch tries again
	}
	if now.since = in.Written; now.Sum != 0 && now.Sum == last.Sum { // it was only touched
		now.volatile, now.since = false, last.since
	}
	if _, now.readable = in.stat(f); now.readable && err == nil {
		*in = now
	}
}

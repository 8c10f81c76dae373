package snapshot

import (
	"context"
	"errors"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/pause/internal/object"
	"github.com/lampause/lampause/process"
	"github.com/lampause/lampause/process/fdkind"
)

// objectsOfDescriptions makes objects of the open files that have no name, or that live in memory only.
func (pc *podCapture) objectsOfDescriptions() {
	for _, d := range pc.files.Descs {
		o, objectOf := d.Holders[0], fdkind.Of(&d.Description).Object
		if objectOf == nil {
			continue
		}
		if kind, name := objectOf(d, o); kind != "" && (kind != image.ObjectShm || !pc.isPlainScratch(name, o)) {
			path, known := pc.cfg.SharedPaths[o.Key()]
			d.Object = pc.add(o.Key(), image.Object{Kind: kind, Name: name, Size: o.Stat.Size, Mode: o.Stat.Mode & 0o7777, SharedPath: path})
			pc.snap.Objects[d.Object-1].Unshared = known && path == ""
		}
	}
}

func mapObjectKind(v *image.Mapping, shm bool) image.ObjectKind {
	switch {
	case shm:
		return image.ObjectShm
	case strings.HasPrefix(v.File.Path, "/memfd:"):
		return image.ObjectMemfd
	case process.IsSegment(v.File.Path):
		return image.ObjectSysV
	case v.File.Path == "/dev/zero" || strings.HasPrefix(v.File.Path, "["):
		return image.ObjectAnon
	}
	return image.ObjectDeleted
}

// isOpenedByName reports whether the contents of o are read through its path, if no process has it open.
func isOpenedByName(o *object.Object) bool {
	return o.Kind == image.ObjectMapped || o.Kind == image.ObjectSpare || o.Kind == image.ObjectShm
}

// OpenClosed gets access to an object that no process has open. It uses the name, which alone gives access to
// the whole file, or else the mappings of ranks that are not lost. If lost is nil, the access is for reading.
func (s *Snapshot) OpenClosed(ctx context.Context, id int, maps []MappingOf, lost func(job.Rank) bool) (*object.Access, error) {
	o := s.Objects[id-1]
	if isOpenedByName(o) {
		mode := unix.O_RDWR
		if lost == nil { // to copy them
			mode = unix.O_RDONLY
		}
		file, err := object.OpenFile(s.Root(), o, mode)
		if err == nil || lost == nil || o.Kind != image.ObjectShm {
			return file, err
		}
	}
	var mapped []object.Mapping
	for _, c := range s.Procs {
		if c.Image.ExeObject == id {
			fd, err := unix.Open(executed(c.PID), unix.O_RDONLY|unix.O_CLOEXEC, 0)
			return object.FromFD(fd), err
		}
	}
	for _, v := range maps {
		if q := s.Tree.Known(v.Proc.PID); v.Shared && q != nil && q.Frozen != nil && (lost == nil || !lost(v.Proc.Rank)) {
			mapped = append(mapped, object.Mapping{Mapping: v.Mapping, In: q.Frozen})
		}
	}
	// An attachment with SHM_RDONLY cannot be made writable, although the program may have had others since.
	suffices := func(m object.Mapping) bool { return lost == nil || m.Prot&unix.PROT_WRITE != 0 }
	if o.Kind == image.ObjectSysV && !slices.ContainsFunc(mapped, suffices) {
		return s.openSegment(ctx, id)
	}
	return o.OpenMapped(s.Root(), mapped)
}

// openSegment attaches the System V segment that object id is to the first process.
func (s *Snapshot) openSegment(ctx context.Context, id int) (*object.Access, error) {
	for _, q := range s.Tree.List() {
		if q.Frozen != nil {
			return s.Objects[id-1].OpenSegment(ctx, q.Frozen, s.Shared.SysV.SegmentOf(id))
		}
	}
	return nil, errors.New("no process is left")
}

// A private mapping of a deleted file usually comes back as anonymous memory. That is wrong while the
// program can still write to the file, because pages not written through the mapping show the file's
// current contents. Such a mapping is recorded as a mapping of the file's object.

// viewObjects links the private mappings of deleted files that are writable or executed to their objects.
func viewObjects(snap *Snapshot, byKey map[fdkind.FileKey]int) {
	for _, c := range snap.Procs {
		for i := range c.Image.Maps {
			if v := &c.Image.Maps[i]; v.Kind == image.MapPrivate && v.Gone != nil {
				v.Object, v.File, v.Gone = byKey[fdkind.FileKey{Dev: v.Gone.Dev, Ino: v.Gone.Ino}], v.Gone, nil
			}
		}
	}
}

package pause

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/filesys"
	"github.com/lampause/lampause/internal/state/fdkind"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/pause/internal/fdtable"
	"github.com/lampause/lampause/pause/internal/memory"
	"github.com/lampause/lampause/pause/internal/tree"
	"github.com/lampause/lampause/process"
	"github.com/lampause/lampause/process/wishes"
)

// object is memory or file contents that no path leads to, or that only the
// pod sees: shared anonymous memory, memfds, deleted files, /dev/shm.
type object struct {
	image.Object
	key   fdkind.FileKey
	pages *memory.Copy
}

// objectAccess gives access to an object's contents: a descriptor of ours, or mappings of frozen processes.
type objectAccess struct {
	fd      int // -1: by the mappings
	segs    []segment
	release func() // may be nil
}

func (a *objectAccess) close() {
	if a.fd >= 0 {
		_ = unix.Close(a.fd) // nothing is buffered
	}
	if a.release != nil {
		a.release()
	}
}

// ofPod reports whether only processes of the pod can change the object.
func (o *object) ofPod() bool {
	switch o.Kind {
	case image.ObjectAnon, image.ObjectShm, image.ObjectSysV:
		return true
	case image.ObjectMemfd:
		return !strings.HasPrefix(o.Name, wishes.PageName) // we write to that when the stall ends
	default:
		return o.Kind == image.ObjectDeleted && fdkind.InShm(o.Name)
	}
}

// label names an object in messages.
func (o *object) label() string {
	switch o.Kind {
	case image.ObjectAnon:
		return "memory that processes inherited"
	case image.ObjectSysV:
		return "a System V segment"
	case image.ObjectMemfd:
		return "memfd " + o.Name
	}
	return o.Name
}

// objectsOfDescriptions makes objects of the open files that have no name, or that live in memory only.
func objectsOfDescriptions(t *fdtable.Table, add func(fdkind.FileKey, image.Object) int) {
	for _, d := range t.Descs {
		o, object := d.Holders[0], fdkind.Of(&d.Description).Object
		if object == nil {
			continue
		}
		if kind, name := object(d, o); kind != "" {
			d.Object = add(o.Key(), image.Object{Kind: kind, Name: name, Size: o.Stat.Size, Mode: o.Stat.Mode & 0o7777})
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

// openObject gets access to the contents of object id, to copy them. It opens nothing for writing,
// because a watcher of the file would get a write event.
func openObject(g *tree.Tree, snap *snapshot, t *fdtable.Table, id int) (*objectAccess, error) {
	o := snap.objects[id-1]
	for _, d := range t.Descs {
		h := d.Holders[0]
		if d.File == nil || h.Key() != o.key {
			continue
		}
		a := &objectAccess{fd: -1}
		err := d.WithDup(func(fd int) (err error) {
			a.fd, err = t.Sys.Reopen(fd, unix.O_RDONLY)
			if o.Kind == image.ObjectMemfd && err == nil {
				o.Seals, err = unix.FcntlInt(uintptr(a.fd), unix.F_GET_SEALS, 0)
			}
			return err
		})
		var st unix.Stat_t
		if err == nil {
			err = unix.Fstat(a.fd, &st)
		}
		if err != nil {
			a.close()
			return nil, err
		}
		o.measure(&st)
		return a, nil
	}
	return openClosed(g, snap, id, nil)
}

// openClosed is openObject for an object that no process has open. It uses the name, which alone gives
// access to the whole file, or else the mappings of ranks that are not lost.
func openClosed(g *tree.Tree, snap *snapshot, id int, lost *losses) (*objectAccess, error) {
	o, a := snap.objects[id-1], &objectAccess{fd: -1}
	if o.Kind == image.ObjectMapped || o.Kind == image.ObjectSpare || o.Kind == image.ObjectShm {
		mode := unix.O_RDWR
		if lost == nil { // to copy them
			mode = unix.O_RDONLY
		}
		file, err := openFileObject(snap.root(g), o, mode)
		if err == nil || lost == nil || o.Kind != image.ObjectShm {
			return file, err
		}
	}
	onDisk := o.mayBeOnDisk(snap.root(g))
	for _, c := range snap.procs {
		if c.image.ExeObject == id {
			fd, err := unix.Open(executed(c.pid), unix.O_RDONLY|unix.O_CLOEXEC, 0)
			return &objectAccess{fd: fd}, err
		}
		q := g.Known(c.pid)
		if q == nil || q.Frozen == nil || lost != nil && lost.has(c.rank) {
			continue
		}
		for _, v := range c.image.Maps {
			if v.Object == id && v.Shared {
				a.segs = append(a.segs, segment{
					off:  kernel.Range{Start: v.Offset, End: v.Offset + v.End - v.Start},
					addr: v.Start, f: q.Frozen, prot: v.Prot, write: v.Prot&unix.PROT_WRITE != 0, disk: onDisk,
				})
			}
		}
	}
	if len(a.segs) == 0 && o.Kind == image.ObjectSysV {
		return attachObject(g, o)
	}
	if len(a.segs) == 0 {
		return nil, errors.New("nobody has it open or mapped")
	}
	return a, nil
}

// measure records size and mode of a file that is being captured; a mapping may be longer than the file.
func (o *object) measure(st *unix.Stat_t) {
	if o.pages != nil {
		return
	}
	o.Size, o.Mode = st.Size, st.Mode&0o7777
	if o.Kind == image.ObjectMemfd || o.Kind == image.ObjectDeleted || o.Kind == image.ObjectSpare {
		o.Owner = &image.FileMeta{UID: st.Uid, GID: st.Gid, MtimeNS: st.Mtim.Nano()}
	}
}

// openFileObject opens a file by its path, as the processes see it: pages that are not in memory are on disk
// only. Its device is not compared: on some file systems mappings report a different device than stat(2).
func openFileObject(root string, o *object, mode int) (*objectAccess, error) {
	a, err := openKept(root, o, mode)
	if err != nil {
		return nil, err
	}
	var st unix.Stat_t
	if err = unix.Fstat(a.fd, &st); err == nil && st.Ino != o.key.Ino {
		err = errors.New("another file has its path now")
	}
	if err != nil {
		a.close()
		return nil, err
	}
	o.measure(&st)
	return a, nil
}

// keep keeps the contents of object id, within the pod's budget of memory. It takes ownership of a.
func (s *snapshot) keep(ctx context.Context, id int, a *objectAccess) error {
	o, writers := s.objects[id-1], memory.Anyone
	runs, err := a.data(ctx, o.Size)
	if err != nil {
		a.close()
		return err
	}
	if s.executable(id) != nil {
		writers = memory.Immutable
	} else if o.ofPod() {
		writers = memory.PodOnly
	}
	if o.pages, err = s.mem.Object(ctx, writers, runs, a.read, a.close); errors.Is(err, memory.ErrBudget) {
		return &Refusal{Obstacles: []string{fmt.Sprintf("there is no room for a copy of %s, %s: %v", o.label(), job.SizeText(kernel.Total(runs)), err)}}
	}
	return err
}

// data returns the offsets that hold data, in whole pages, ascending.
func (a *objectAccess) data(ctx context.Context, size int64) ([]kernel.Range, error) {
	var runs []kernel.Range
	if a.fd < 0 {
		for i := range a.segs {
			r, err := a.segs[i].present(ctx)
			if err != nil {
				return nil, err
			}
			runs = append(runs, r...)
		}
		return kernel.Joined(runs), nil
	}
	err := filesys.EachExtent(a.fd, 0, size, func(start, end int64) error {
		runs = append(runs, kernel.Range{
			Start: uint64(start) &^ (pageSize - 1), End: (uint64(end) + pageSize - 1) &^ (pageSize - 1),
		})
		return nil
	})
	return kernel.Joined(runs), err
}

// read fills dst with the contents of r; bytes beyond the end of a file read as zero.
func (a *objectAccess) read(r kernel.Range, dst []byte) error {
	if a.fd >= 0 {
		for len(dst) > 0 {
			n, err := unix.Pread(a.fd, dst, int64(r.Start))
			if err != nil {
				return fmt.Errorf("read: %w", err)
			}
			if n == 0 {
				clear(dst)
				return nil
			}
			dst, r.Start = dst[n:], r.Start+uint64(n)
		}
		return nil
	}
	return a.walk(r, func(s *segment, addr uint64, at, n int) error {
		if s.prot&unix.PROT_READ == 0 {
			return s.f.ReadForce(addr, dst[at:at+n])
		}
		return s.f.ReadMem(addr, dst[at:at+n])
	}, false)
}

// walk calls fn for the parts of r in the segments; each byte once.
func (a *objectAccess) walk(r kernel.Range, fn func(s *segment, addr uint64, at, n int) error, write bool) error {
	begin := r.Start
	for r.Start < r.End {
		var found *segment
		for i := range a.segs {
			if s := &a.segs[i]; s.off.Start <= r.Start && r.Start < s.off.End && (!write || s.write) {
				found = s
				break
			}
		}
		if found == nil {
			if write {
				return fmt.Errorf("offset %x is not mapped for writing", r.Start)
			}
			return fmt.Errorf("offset %x is not mapped", r.Start)
		}
		n := min(r.End, found.off.End) - r.Start
		if err := fn(found, found.addr+r.Start-found.off.Start, int(r.Start-begin), int(n)); err != nil {
			return err
		}
		r.Start += n
	}
	return nil
}

package object

import (
	"context"
	"errors"
	"path/filepath"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/filesys"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/pause/internal/memory"
	"github.com/lampause/lampause/process/ptrace"
)

// segment is a part of an object that a process has mapped: the only way to memory
// that has neither a name nor a descriptor.
type segment struct {
	off  kernel.Range // in the object
	addr uint64
	f    *ptrace.Frozen
	prot uint32
	disk bool // its pages may be on a disk only
}

// mayBeOnDisk reports whether pages of an object without a descriptor may be in a file system other
// than tmpfs: a pod's $TMPDIR, for example. A deleted file is in the file system of its directory.
func (o *Object) mayBeOnDisk(root string) bool {
	if o.Kind != image.ObjectDeleted && o.Kind != image.ObjectShm {
		return false
	}
	dir, err := image.OpenPath(root, filepath.Dir(o.Name), unix.O_PATH|unix.O_DIRECTORY, 0)
	if err != nil {
		return true // unknown
	}
	defer func() { _ = unix.Close(dir) }() // nothing is read through it
	var st unix.Stat_t
	return filesys.KindOf(dir) != filesys.Tmpfs || unix.Fstat(dir, &st) != nil || st.Dev != o.Key.Dev
}

// present returns the parts of the object that have data, as far as the segment goes.
// Holes are left out where they can be told from pages that are not in memory at the
// moment: reading them would fill them.
func (s *segment) present(ctx context.Context) ([]kernel.Range, error) {
	runs, err := s.resident(ctx)
	if err != nil || kernel.Total(runs) == int64(s.off.Len()) {
		return runs, err
	}
	// Check this last: while the processes are frozen, pages can leave memory but not return.
	if evicted, err := s.evicted(); err != nil || !evicted {
		return runs, err
	}
	all := memory.Readable(s.f, kernel.Range{Start: s.addr, End: s.addr + s.off.Len()})
	return []kernel.Range{{Start: s.off.Start, End: s.off.Start + all.Len()}}, nil
}

// evicted reports whether pages of the segment may be elsewhere than in memory. For a shared mapping of
// tmpfs, smaps counts all of the file's swapped pages in that range, whichever process used them.
// Source: smap_gather_stats and shmem_swap_usage of Linux.
func (s *segment) evicted() (bool, error) {
	var m unix.Sysinfo_t
	if err := unix.Sysinfo(&m); s.disk || err == nil && m.Totalswap == 0 {
		return s.disk, nil
	}
	maps, err := s.f.SMaps()
	return slices.ContainsFunc(maps, func(m procfs.Map) bool {
		return m.Start < s.addr+s.off.Len() && s.addr < m.End && m.Swap > 0
	}), err
}

// resident asks which pages of the segment are in memory. Source: mincore(2).
func (s *segment) resident(ctx context.Context) ([]kernel.Range, error) {
	const most = 512 << 10 // pages at a time: one byte each, in the stub
	var runs []kernel.Range
	for at := uint64(0); at < s.off.Len(); at += most * image.PageSize {
		n := min(s.off.Len()-at, most*image.PageSize)
		b := s.f.Batch(s.f.Leader())
		vec := b.Alloc(int(n / image.PageSize))
		b.Call(unix.SYS_MINCORE, s.addr+at, n, vec)
		raw, err := b.Query(ctx, vec, int(n/image.PageSize))
		if err != nil {
			return nil, err
		}
		for i, v := range raw {
			if v&1 == 0 {
				continue
			}
			off := s.off.Start + at + uint64(i)*image.PageSize
			if k := len(runs) - 1; k >= 0 && runs[k].End == off {
				runs[k].End += image.PageSize
			} else {
				runs = append(runs, kernel.Range{Start: off, End: off + image.PageSize})
			}
		}
	}
	return runs, nil
}

// zero frees n bytes at addr, or overwrites them if their file system cannot punch holes.
func (s *segment) zero(ctx context.Context, addr uint64, n int) error {
	if err := s.f.Inject(ctx, unix.SYS_MADVISE, addr, uint64(n), unix.MADV_REMOVE); !errors.Is(err, unix.EOPNOTSUPP) {
		return err
	}
	zeros := make([]byte, min(n, 4<<20))
	for _, r := range kernel.Pieces([]kernel.Range{{Start: addr, End: addr + uint64(n)}}, uint64(len(zeros))) {
		if err := s.f.WriteMem(r.Start, zeros[:r.Len()]); err != nil {
			return err
		}
	}
	return nil
}

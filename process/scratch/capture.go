package scratch

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel/filesys"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/process/fdkind"
)

const (
	// slotSize is the unit in which files get addresses, so that they can grow without moving.
	slotSize = 1 << 36
	// lastSlot is where addresses start again, with an image that shares nothing.
	lastSlot = 1 << 60
	// spoolTime bounds the spooling of more than spoolAnyway bytes, well within the deadline of a stall.
	spoolAnyway = 128 << 20
	spoolTime   = 2 * time.Second
)

func slotOf(size int64) uint64 { return (uint64(size+image.PageSize)/slotSize + 1) * slotSize }

// Set is the scratch files of one epoch. A checkpoint calls Add for each, then Capture, Store and Settle.
type Set struct {
	tracker *Tracker
	files   []*file
	byKey   map[fdkind.FileKey]*file
	byAddr  map[uint64]*file
	byPath  map[string]*file
	kinds   map[uint64]filesys.Kind // by device
	end     uint64                  // of the addresses in use

	epoch job.Epoch         // since Settle
	pages *image.PageReader // likewise; nil without files

	manifest *image.Manifest // from Settle until Tracker.Commit

	base     *Set // until Settle
	next     uint64
	spoolAll bool
	frozen   bool // the processes wait for Store
	spool    spool
}

// Begin returns an empty set for the next epoch.
func (t *Tracker) Begin() *Set {
	base := t.committed()
	if base.end > lastSlot || base.pages == nil {
		base = &Set{}
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	return &Set{
		tracker: t, base: base, next: max(base.end, slotSize), spoolAll: t.spoolAll,
		byKey: map[fdkind.FileKey]*file{}, byAddr: map[uint64]*file{}, byPath: map[string]*file{}, kinds: map[uint64]filesys.Kind{},
	}
}

// Add adds a name of a regular file in the tree root, and returns its image.Place.Data. busy says that the file is
// open for writing.
func (s *Set) Add(root, path string, st *unix.Stat_t, busy bool) uint64 {
	if f := s.byKey[keyOf(st)]; f != nil {
		s.byPath[path] = f
		return f.addr
	}
	f := &file{path: path, busy: busy || st.Mode&0o400 == 0, bytes: min(st.Size, st.Blocks*512)}
	s.observe(root, f, st)
	old := cmp.Or(s.base.byKey[f.key], s.base.byPath[path])
	if old != nil && s.byAddr[old.addr] == nil && slotOf(old.version.size) == slotOf(st.Size) {
		f.addr, f.hasBase = old.addr, true
		if f.compared = old.dated && old.key == f.key && old.version == f.version; f.compared {
			f.same = storedRanges(s.base.pages, f.addr, st.Size)
		}
	} else {
		f.addr, s.next = s.next, s.next+slotOf(st.Size)
	}
	s.insert(f)
	return f.addr
}

func (s *Set) insert(f *file) {
	s.files, s.end = append(s.files, f), max(s.end, f.addr+slotOf(f.version.size))
	s.byAddr[f.addr], s.byPath[f.path] = f, f
}

// observe records that the file which st describes is f.
func (s *Set) observe(root string, f *file, st *unix.Stat_t) {
	if _, known := s.kinds[st.Dev]; !known {
		s.kinds[st.Dev] = filesys.KindAt(root + f.path)
		s.spool.dirs = append(s.spool.dirs, filepath.Dir(f.path))
	}
	f.key, f.version, f.dated = keyOf(st), versionOf(st), isDated(st, s.kinds[st.Dev])
	s.byKey[f.key] = f
}

// Capture spools what may change once the processes resume. frozen says that they will not before Store has
// returned. hold, unless it is empty, says why they must not.
func (s *Set) Capture(ctx context.Context, root string, frozen bool) (hold string, err error) {
	s.tracker.names.Store(int64(len(s.byPath)))
	todo := slices.DeleteFunc(slices.Clone(s.files), func(f *file) bool { return f.compared })
	if s.frozen = frozen; frozen || len(todo) == 0 {
		return "", nil
	}
	slices.SortFunc(todo, func(a, b *file) int { return cmp.Compare(b.version.ctime, a.version.ctime) })
	s.spool.root, s.spool.dirs = root, append(s.spool.dirs, "/var/tmp", "/tmp")
	limit, cancel := context.WithTimeout(ctx, spoolTime)
	defer cancel()
	buf, small := make([]byte, image.MaxRunBytes), int64(spoolMemory)
	var total int64
	for _, f := range todo {
		cost := max(f.bytes, 4*image.PageSize)
		if cost <= small {
			small -= cost
		} else if f.dated && !f.busy && !s.spoolAll {
			continue
		}
		within := ctx
		if total += cost; total > spoolAnyway {
			within = limit
		}
		switch err := s.spoolFile(within, root, f, buf); {
		case ctx.Err() != nil:
			return "", ctx.Err()
		case errors.Is(err, errSpoolFull), errors.Is(err, context.DeadlineExceeded):
			s.frozen = true
			return "scratch files that are in use are too large to copy first", nil
		case err != nil && !fdkind.IsGone(err): // Store reports that as a change
			return "", fmt.Errorf("scratch file %s: %w", f.path, err)
		}
	}
	return "", nil
}

func (s *Set) spoolFile(ctx context.Context, root string, f *file, buf []byte) error {
	in, err := openAsOwner(root, f.path, unix.O_RDONLY)
	if err != nil {
		return err
	}
	defer in.Close()
	start := s.spool.size
	if f.same, f.changed, err = (contents{in, f.addr, f.version.size}).compare(ctx, s.base.pages, buf, &s.spool); err != nil {
		return err
	}
	f.compared, f.spooled = true, io.NewSectionReader(&s.spool, start, s.spool.size-start)
	return nil
}

// Bytes returns the size of the files on their disks. s may be nil.
func (s *Set) Bytes() (sum int64) {
	if s == nil {
		return 0
	}
	for _, f := range s.files {
		sum += f.bytes
	}
	return sum
}

// Empty reports whether there are no files. s may be nil.
func (s *Set) Empty() bool { return s == nil || len(s.files) == 0 }

// Base returns the epoch whose image Store shares pages with, or 0. s may be nil.
func (s *Set) Base() job.Epoch {
	if s.Empty() || s.base == nil {
		return 0
	}
	return s.base.epoch
}

// Settle gives s its image, which has to be open for RollBack. s may be nil.
func (s *Set) Settle(r *image.Reader) {
	if s != nil && s.pages == nil {
		s.epoch, s.pages, s.manifest, s.base = r.Manifest().Epoch, r.Scratch(), r.Manifest(), nil
		s.Close()
	}
}

// Close frees the spool. s may be nil.
func (s *Set) Close() {
	if s != nil {
		s.spool.close()
	}
}

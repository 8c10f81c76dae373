package image

import (
	"errors"
	"fmt"
	"os"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/files/quota"
	"github.com/lampause/lampause/internal/kernel/filesys"
	"github.com/lampause/lampause/job"
)

// Memory reports how much memory is left before a process is killed for lack of it, and the total,
// in bytes. A batch job has less than its machine.
type Memory func() (left, size int64, err error)

// errMemory says that a file system in memory has no room, as memory is short.
var errMemory = fmt.Errorf("too little memory is left: %w", unix.ENOSPC)

// shortage is a lack of room that was foreseen.
type shortage struct {
	text  string // the figures, for users
	cause error
}

func (s *shortage) Error() string { return s.text + ": " + s.cause.Error() }
func (s *shortage) Unwrap() error { return s.cause }

// bound is one limit of what fits in a directory.
type bound struct {
	bytes, files quota.Limit
	full         error // the error when too little is free
}

const (
	mostReserve  = 1 << 30  // bytes
	leastReserve = 64 << 20 // of a large disk, beside a small image
	fileReserve  = 256      // files

	// burst is what a program may write before anybody has looked at the free room again, in bytes.
	burst = 2 << 30
)

// lowWater is the room that images leave to programs, to journals and to the log, in bytes.
func (b *bound) lowWater() int64 { return min(b.bytes.All/20, mostReserve) }

// reserve is the part of lowWater that an image of size bytes has to leave.
func (b *bound) reserve(size int64, o Options) int64 {
	switch {
	case errors.Is(b.full, errMemory):
		return b.lowWater()
	case o.Last: // for the records that belong to it
		return min(b.lowWater(), leastReserve) / 8
	}
	return min(b.lowWater(), max(leastReserve, 4*size))
}

// gauge measures the room in a directory. Every writer of images asks one. It is safe for concurrent use.
type gauge struct {
	dir   *os.File
	quota func() (quota.Room, error)
}

// newGauge returns the gauge of dir, which stays the caller's.
func newGauge(dir *os.File) gauge {
	q := sync.OnceValue(func() *quota.Quota { return quota.OfDir(int(dir.Fd())) })
	return gauge{dir, func() (quota.Room, error) { return q().Left() }}
}

// bounds lists the limits that o respects. An in-memory file system has no more room than the free memory, whatever
// size it reports. The size of a file system is that of the project's quota, if there is one.
//
// Expected errors: those of fstatfs(2) and of Options.Memory.
func (g gauge) bounds(o Options) (all []bound, _ error) {
	var fs unix.Statfs_t
	if err := unix.Fstatfs(int(g.dir.Fd()), &fs); err != nil {
		return nil, fmt.Errorf("free space: %w", err)
	}
	if o.Memory != nil && filesys.Kind(fs.Type).InMemory() { //nolint:gosec // a magic number
		left, size, err := o.Memory()
		if err != nil {
			return nil, fmt.Errorf("free memory, of which images take some here: %w", err)
		}
		all = append(all, bound{quota.Limit{Free: left, All: size}, quota.None(), errMemory})
	}
	if !o.Modest {
		return all, nil
	}
	left, _ := g.quota() // unlimited where it cannot be found out
	return append(all, bound{limitOf(fs.Bavail, fs.Blocks, fs.Bsize), limitOf(fs.Ffree, fs.Files, 1), unix.ENOSPC}, bound{left.Bytes, left.Files, unix.EDQUOT}), nil
}

// limitOf converts counts of statfs(2), where a total of 0 means that there is no limit.
func limitOf(free, all uint64, unit int64) quota.Limit {
	if unit = max(1, unit); all == 0 || all > uint64(quota.None().All/unit) { //nolint:gosec // positive
		return quota.None()
	}
	return quota.Limit{Free: int64(min(free, all)) * unit, All: int64(all) * unit} //nolint:gosec // bounded
}

// admit refuses more bytes of an image of which done are written.
//
// Expected errors: ENOSPC or EDQUOT, with the figures; those of bounds.
func (g gauge) admit(o Options, done, more int64) error {
	all, err := g.bounds(o)
	for _, b := range all {
		if room := b.bytes.Free - b.reserve(done+more, o); room < more {
			return &shortage{fmt.Sprintf("%s needed, room for %s", job.SizeText(done+more), job.SizeText(max(0, done+room))), b.full}
		}
		if !o.Last && b.files.Free < min(b.files.All/20, fileReserve) {
			return &shortage{fmt.Sprintf("room for only %d more files", b.files.Free), b.full}
		}
	}
	return err
}

// least returns the limit that leaves the least above its lowWater.
func (g gauge) least(memory Memory) (least Space, _ error) {
	all, err := g.bounds(Options{Modest: true, Memory: memory})
	for _, b := range all {
		free := uint64(max(0, b.bytes.Free-b.lowWater())) //nolint:gosec // not negative
		if b.bytes != quota.None() && (least.Size == 0 || free < least.Free) {
			least = Space{Free: free, Size: uint64(b.bytes.All)} //nolint:gosec // positive
		}
	}
	return least, err
}

// InMemory reports whether the directory is known to be on a file system in memory.
func (d *JobDir) InMemory() bool { return filesys.KindOf(int(d.dir.Fd())).InMemory() }

// Fits returns the error with which a Writer with o would refuse bytes more, or nil.
//
// Expected errors: ENOSPC, EDQUOT; those of fstatfs(2) and of Options.Memory.
func (d *JobDir) Fits(bytes int64, o Options) error { return d.room.admit(o, 0, bytes) }

// Crowded reports whether superseded epochs have to go: there is no room for a next epoch of size bytes, and for
// what programs may write before the next call. Call it about once a second.
func (d *JobDir) Crowded(size int64, memory Memory) bool {
	s, err := d.room.least(memory)
	return err == nil && s.Size > 0 && s.Free < uint64(size+burst) //nolint:gosec // positive
}

// Space is what a directory has for images, in bytes.
type Space struct {
	Free uint64 // what images may still take: the rest is left to others
	Size uint64 // of the disk or the quota, or of memory if images are stored there; 0: no limit
}

// Space returns what images may still take in the store.
//
// Expected errors: those of fstatfs(2) and of memory.
func (s *Store) Space(memory Memory) (Space, error) { return newGauge(s.jobs).least(memory) }

// SpaceAt returns what images may take in the directory path, which need not exist yet.
//
// Expected errors: those of the file system.
func SpaceAt(path string) (Space, error) {
	path, _, err := filesys.Nearest(path)
	if err != nil {
		return Space{}, err
	}
	dir, err := os.OpenFile(path, os.O_RDONLY|unix.O_DIRECTORY, 0) //nolint:gosec // the caller's choice
	if err != nil {
		return Space{}, err
	}
	defer func() { _ = dir.Close() }() // read only
	return newGauge(dir).least(nil)
}

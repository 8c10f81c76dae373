package scratch

import (
	"context"
	"errors"
	"io"
	"os"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/base/progress"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/filesys"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/process/fdkind"
)

// file is a regular file at an epoch. Its ranges are addresses in the page file.
type file struct {
	path    string // the first of its names
	key     fdkind.FileKey
	addr    uint64
	version version
	dated   bool // any later change will show in its version

	// While its image is being made:
	busy     bool  // open for writing
	bytes    int64 // on disk
	hasBase  bool  // the base has an earlier state at addr
	compared bool  // same and changed are known
	same     []kernel.Range
	changed  []kernel.Range
	spooled  *io.SectionReader // the pages of changed; nil if they are to be read from the file
}

// version tells the states of a file apart.
type version struct{ size, mtime, ctime int64 }

func versionOf(st *unix.Stat_t) version { return version{st.Size, st.Mtim.Nano(), st.Ctim.Nano()} }

func keyOf(st *unix.Stat_t) fdkind.FileKey { return fdkind.FileKey{Dev: st.Dev, Ino: st.Ino} }

// isDated reports whether the next change of a file will give it another ctime. It will not within the same tick
// of the clock, and tmpfs does not record writes through a mapping.
func isDated(st *unix.Stat_t, kind filesys.Kind) bool {
	var now unix.Timespec
	if kind.InMemory() || unix.ClockGettime(unix.CLOCK_REALTIME_COARSE, &now) != nil {
		return false
	}
	age := time.Duration(now.Nano() - st.Ctim.Nano())
	if st.Ctim.Nsec == 0 || !kind.Local() {
		return age > 2*time.Second
	}
	return age > 0
}

func pageEnd(size int64) uint64 { return (uint64(size) + image.PageSize - 1) &^ (image.PageSize - 1) }

// storedRanges returns the pages that an image has of a file.
func storedRanges(pages *image.PageReader, addr uint64, size int64) (all []kernel.Range) {
	for _, r := range pages.Overlapping(addr, addr+pageEnd(size)) {
		all = extend(all, kernel.Range{Start: r.Addr, End: r.End()})
	}
	return all
}

// extend appends r to ascending ranges.
func extend(all []kernel.Range, r kernel.Range) []kernel.Range {
	if n := len(all); n > 0 && all[n-1].End >= r.Start {
		all[n-1].End = r.End
		return all
	}
	return append(all, r)
}

// open opens a file without changing its time of access, where that is permitted.
func open(root, path string, flags int) (*os.File, error) {
	fd, err := image.OpenPath(root, path, flags|unix.O_NONBLOCK|unix.O_NOATIME, 0)
	if errors.Is(err, unix.EPERM) {
		fd, err = image.OpenPath(root, path, flags|unix.O_NONBLOCK, 0)
	}
	if err != nil {
		return nil, err
	}
	return os.NewFile(uintptr(fd), path), nil
}

// openAsOwner is open for a file whose mode may forbid it. The processes are frozen.
func openAsOwner(root, path string, flags int) (*os.File, error) {
	f, denied := open(root, path, flags)
	if !errors.Is(denied, unix.EACCES) {
		return f, denied
	}
	fd, err := image.OpenPath(root, path, unix.O_PATH, 0)
	if err != nil {
		return nil, err
	}
	defer unix.Close(fd)
	var st unix.Stat_t
	if unix.Fstat(fd, &st) != nil || unix.Chmod(procfs.OwnFD(fd), st.Mode&0o7777|0o600) != nil {
		return nil, denied
	}
	f, err = open(root, path, flags)
	if back := unix.Chmod(procfs.OwnFD(fd), st.Mode&0o7777); back != nil && err == nil {
		return nil, errors.Join(back, f.Close())
	}
	return f, err
}

// contents is an open file whose first size bytes belong at addr.
type contents struct {
	*os.File
	addr uint64
	size int64
}

// extents returns the pages that are not holes.
func (c contents) extents() (all []kernel.Range, err error) {
	err = filesys.EachExtent(int(c.Fd()), 0, c.size, func(start, end int64) error {
		all = extend(all, kernel.Range{Start: c.addr + uint64(start)&^(image.PageSize-1), End: c.addr + pageEnd(end)})
		return nil
	})
	return all, err
}

// read fills dst with the pages at addr. Bytes beyond the end are zero.
func (c contents) read(addr uint64, dst []byte) error {
	offset := int64(addr - c.addr)
	n, err := c.ReadAt(dst[:min(int64(len(dst)), c.size-offset)], offset)
	progress.Made()
	if clear(dst[n:]); errors.Is(err, io.EOF) {
		return nil
	}
	return err
}

// compare reads the file through buf, and sorts its pages into those that stored has and the others, which it also
// writes to out. stored may be nil.
func (c contents) compare(ctx context.Context, stored *image.PageReader, buf []byte, out io.Writer) (same, changed []kernel.Range, err error) {
	extents, err := c.extents()
	if err != nil {
		return nil, nil, err
	}
	for _, r := range kernel.Pieces(extents, uint64(len(buf))) {
		if err := errors.Join(ctx.Err(), c.read(r.Start, buf[:r.Len()])); err != nil {
			return nil, nil, err
		}
		kept := 0
		for at := r.Start; at < r.End; at += image.PageSize {
			page, where := buf[at-r.Start:][:image.PageSize], kernel.Range{Start: at, End: at + image.PageSize}
			if stored != nil && stored.Matches(at, page) {
				same = extend(same, where)
				continue
			}
			changed, kept = extend(changed, where), kept+copy(buf[kept:], page)
		}
		if _, err := out.Write(buf[:kept]); err != nil {
			return nil, nil, err
		}
	}
	return same, changed, nil
}

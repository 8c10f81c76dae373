package journal

import (
	"hash/crc32"
	"os"
	"path"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel/procfs"
)

// Of a file that the job only appends to, the journal keeps the length alone. Two things about it can
// still be known: its old part must not change, and each write of the job moves its position.

// endsOf returns a checksum of both ends of the first size bytes of a file; 0 if they cannot be read.
func endsOf(name string, size int64) uint32 {
	f, err := os.OpenFile(name, os.O_RDONLY|unix.O_NONBLOCK, 0)
	if err != nil {
		return 0
	}
	defer f.Close()
	sum, b := uint32(0), make([]byte, min(size, sampleSize))
	for _, at := range []int64{0, size - int64(len(b))} {
		if _, err := f.ReadAt(b, at); err != nil {
			return 0
		}
		sum = crc32.Update(sum, crc32.IEEETable, b)
	}
	return sum
}

// rewritten reports whether the old part of a file has changed, although the job has only appended to it.
func (s *survey) rewritten(f located, h history) bool {
	if !s.tracked || !h.old || h.inPlace || h.before.Size == 0 {
		return false
	}
	for _, l := range s.layers {
		for _, kind := range []string{contents, blocks, samples, losses} { // made before a change in place
			if l.e.has(record(kind, f.id)) {
				return false
			}
		}
	}
	if hold := s.layers[0].holdings[f.id]; hold.ends != 0 && hold.stamp == h.before && f.stamp().Size >= hold.Size {
		now := endsOf(f.path, hold.Size)
		return now != 0 && now != hold.ends
	}
	return f.stamp().Size < h.before.Size
}

// positionOf returns the position of a descriptor such as /proc/1/fd/3; -1 if it is not known.
func positionOf(descriptor string) int64 {
	dir, number := path.Split(descriptor)
	if !strings.HasPrefix(dir, "/proc/") {
		return -1
	}
	text, err := os.ReadFile(path.Clean(dir) + "info/" + number)
	if err != nil {
		return -1
	}
	info, err := procfs.ParseFDInfo(text)
	if err != nil {
		return -1
	}
	return info.Pos
}

// acceptAppended makes what others have written part of the epoch, if the job has not yet written through
// its one descriptor. f was looked at before.
func (e *epoch) acceptAppended(w *closeWatch, f file, descriptor string) bool {
	a, err := e.attributes(f.id)
	if err != nil || !w.idle || e.has(record(contents, f.id)) || e.has(record(blocks, f.id)) {
		return false
	}
	// A node that has stopped tracking records no opens, so the writer may be the job itself.
	if marker, err := e.v.lookFresh(e.dir.fd, tracked); err != nil || marker.id == nothing {
		return false
	}
	file, err := os.Open(descriptor)
	if err != nil {
		return false
	}
	_, _ = file.Seek(0, unix.SEEK_HOLE) // waits for a write that is under way
	_ = file.Close()
	if w.position < 0 || positionOf(descriptor) != w.position {
		return false
	}
	older, _ := e.v.epochs()
	for _, n := range older {
		if n < e.n && e.v.readAccess(e.v.place.fd, epochName(n), f.id).state != accessNone {
			_ = e.v.j.disk.symlink(shorten(w.path), e.v.place.fd, path.Join(epochName(n), record(shared, f.id))) // else it is set aside
		}
	}
	return e.rewrite(record(inodes, f.id), a.with(f.stamp()).String()) == nil
}

package scratch

import (
	"errors"
	"os"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel/filesys"
)

// spoolMemory is how much of a spool is kept in memory, in bytes.
const spoolMemory = 16 << 20

var errSpoolFull = errors.New("no local disk has room for a copy")

// spool holds pages between the stall and the writing of the image: the first ones in memory, the others in
// a file without a name.
type spool struct {
	root string
	dirs []string // where that file may be

	head []byte
	tail *os.File
	room int64 // bytes that tail may still take
	size int64
}

// Write implements io.Writer.
func (s *spool) Write(p []byte) (int, error) {
	n := min(len(p), spoolMemory-len(s.head))
	s.head, s.size = append(s.head, p[:n]...), s.size+int64(len(p))
	if n == len(p) {
		return n, nil
	}
	if s.tail == nil {
		s.create()
	}
	if s.room -= int64(len(p) - n); s.room < 0 {
		return n, errSpoolFull
	}
	if _, err := s.tail.Write(p[n:]); err != nil {
		return n, errors.Join(errSpoolFull, err)
	}
	return len(p), nil
}

// create makes the file on the first disk that allows it. Most of the free space is left to the job.
func (s *spool) create() {
	for _, dir := range s.dirs {
		fs, err := filesys.Stat(s.root + dir)
		if err != nil || fs.Kind.InMemory() {
			continue
		}
		if fd, err := image.OpenPath(s.root, dir, unix.O_RDWR|unix.O_TMPFILE, 0o600); err == nil {
			s.tail, s.room = os.NewFile(uintptr(fd), dir), int64(fs.Free/4)
			return
		}
	}
}

// ReadAt implements io.ReaderAt.
func (s *spool) ReadAt(p []byte, offset int64) (int, error) {
	n := copy(p, s.head[min(offset, int64(len(s.head))):])
	if n == len(p) {
		return n, nil
	}
	more, err := s.tail.ReadAt(p[n:], offset+int64(n)-spoolMemory)
	return n + more, err
}

func (s *spool) close() {
	if s.tail != nil {
		s.tail.Close()
	}
	s.head, s.tail = nil, nil
}

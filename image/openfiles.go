package image

import (
	"errors"
	"os"

	"golang.org/x/sys/unix"
)

// An image has up to eight page files for each process and object, which may be more than one process may open.
// A reader keeps some of them open, and opens the others for each use. Every page is checked as it is read, so it
// does no harm if another file has taken a name.

// openMost returns how many page files of one image stay open. A supervisor has up to four images open, each file of
// them twice, and needs half of its descriptors for the ranks.
func openMost() int {
	l := unix.Rlimit{Cur: 1024}
	_ = unix.Getrlimit(unix.RLIMIT_NOFILE, &l) // cannot fail
	return int(min(l.Cur, 1<<20) / 16)
}

// openOnDemand closes the file, which dir has under its name. dir must stay open as long as p is used.
func (p *pageFile) openOnDemand(dir *os.File) {
	_ = p.f.Close() // read only
	p.f, p.dir = nil, dir
}

// with calls fn with the open file.
func (p *pageFile) with(fn func(*os.File) error) error {
	if p.f != nil {
		return fn(p.f)
	}
	f, err := openBeneath(p.dir, p.part.name(), unix.O_RDONLY, 0)
	if err != nil {
		return err
	}
	return errors.Join(fn(f), f.Close())
}

// readAt fills b from the file.
func (p *pageFile) readAt(b []byte, off int64) error {
	return p.with(func(f *os.File) error { return readAt(f, b, off) })
}

// linkTo links the file from directory from into directory to.
func (p *pageFile) linkTo(from, to *os.File, step stepper) error {
	return p.with(func(f *os.File) error { return linkBeneath(from, to, p.part.name(), f, step) })
}

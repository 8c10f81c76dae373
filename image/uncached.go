package image

import (
	"os"

	"golang.org/x/sys/unix"
)

// ReadOnce says that nobody else is about to read the pages of r, so those that are not cached are read past the
// page cache. That saves a copy, and as much memory again as the processes get. Call it before any page is read.
func (r *Reader) ReadOnce() {
	for _, f := range r.files() {
		if f.direct != nil || f.comp != CompressNone || f.size < directLeast {
			continue
		}
		_ = f.with(func(file *os.File) error { // else the read reports it
			f.once = !mostlyCached(file, f.size)
			return nil
		})
		if f.once && f.f != nil {
			f.direct = reopenDirect(r.dir, f)
		}
	}
}

// ReadAgain undoes ReadOnce. Call it while no page is being read.
func (r *Reader) ReadAgain() {
	for _, f := range r.files() {
		f.closeDirect()
		f.once = false
	}
}

func (p *pageFile) closeDirect() {
	if p.direct != nil {
		_ = p.direct.Close() // read only
		p.direct = nil
	}
}

// mostlyCached is also true where the kernel does not tell, as before Linux 6.5. Source: cachestat(2).
func mostlyCached(f *os.File, size int64) bool {
	var st unix.Cachestat_t
	return unix.Cachestat(uint(f.Fd()), &unix.CachestatRange{}, &st, 0) != nil || int64(st.Cache)*pageSize >= size/2
}

// reopenDirect opens the file of p again, with O_DIRECT; nil if that fails. Every page is checked as it is read,
// so it does no harm if another file has taken the name.
func reopenDirect(dir *os.File, p *pageFile) *os.File {
	f, err := openBeneath(dir, p.part.name(), unix.O_RDONLY|unix.O_DIRECT, 0)
	if err != nil {
		return nil
	}
	return f
}

// directLeast is the least size of a direct read: smaller ones gain more from the kernel's reading ahead.
const directLeast = MaxRunBytes / 4

// readStored fills b from the data of the file.
func (p *pageFile) readStored(b []byte, off int64) error {
	direct := p.direct
	if direct == nil && p.f == nil && p.once && len(b) >= directLeast {
		if direct = reopenDirect(p.dir, p); direct != nil {
			defer direct.Close()
		}
	}
	if direct != nil && len(b) >= directLeast && readAt(direct, b, off) == nil {
		return nil
	}
	return p.readAt(b, off) // also where b is not aligned
}

package kernel

import (
	"encoding/binary"
	"errors"
	"io"
	"os"

	"golang.org/x/sys/unix"
)

// Bits of a page's entry in /proc/PID/pagemap that every kernel reports.
const (
	EntryExclusive = 1 << 56 // mapped here and nowhere else; not set for swapped pages
	EntryProtected = 1 << 57 // write-protected by a userfaultfd; Linux 5.13, 0 before
	EntryGuard     = 1 << 58 // a guard region of madvise(2); Linux 6.15, 0 before
	EntryFile      = 1 << 61 // of a file or of shared memory
	EntrySwapped   = 1 << 62 // also while the kernel moves the page
	EntryPresent   = 1 << 63
)

// PagemapRead returns, in ascending order, the runs of pages within the ranges whose entries are
// accepted by match. It reports less than PagemapScan, reads 8 bytes for every page that could be
// there, and works on every kernel.
//
// Expected errors: *Error with ESRCH. Source: pagemap in proc(5),
// Documentation/admin-guide/mm/pagemap.rst.
func (s *Sys) PagemapRead(pagemap *os.File, pid int, ranges []Range, match func(entry uint64) bool) ([]Range, error) {
	const op = "pagemap read"
	if err := s.Check(op, pid); err != nil {
		return nil, err
	}
	page := uint64(os.Getpagesize())
	var out []Range
	buf := make([]byte, min(256<<10, uint64(Total(ranges))/page*8))
	for _, r := range ranges {
		for r.Start < r.End {
			want := min(uint64(len(buf)), r.Len()/page*8)
			n, err := pagemap.ReadAt(buf[:want], int64(r.Start/page*8))
			if n < 8 {
				if err == nil || errors.Is(err, io.EOF) { // the memory is gone
					err = unix.ESRCH
				}
				return nil, wrap(op, pid, err)
			}
			progressed(s)
			for i := 0; i+8 <= n; i += 8 {
				if match(binary.LittleEndian.Uint64(buf[i:])) {
					if k := len(out) - 1; k >= 0 && out[k].End == r.Start {
						out[k].End += page
					} else {
						out = append(out, Range{r.Start, r.Start + page})
					}
				}
				r.Start += page
			}
		}
	}
	return out, nil
}

package kernel

import (
	"fmt"
	"os"
	"sync"
	"unsafe"

	"golang.org/x/sys/unix"
)

// Categories of pages that PagemapScan tells apart; linux/fs.h, PAGE_IS_*.
const (
	PageIsWPAllowed = 1 << 0
	PageIsWritten   = 1 << 1 // meaningful only where userfaultfd tracks writes
	PageIsFile      = 1 << 2
	PageIsPresent   = 1 << 3
	PageIsSwapped   = 1 << 4 // also while the kernel moves it; also write-protect and guard markers
	PageIsPFNZero   = 1 << 5
	PageIsHuge      = 1 << 6 // mapped as a huge page
	PageIsGuard     = 1 << 8 // guard region of madvise(2); EINVAL before Linux 6.16
)

// Flags of PagemapScan.
const (
	ScanWPMatching = 1 << 0 // write-protect the pages that are returned
)

const pagemapScanIoctl = 0xc0606610 // _IOWR('f', 16, struct pm_scan_arg)

// PageRegion is a run of pages of the same categories.
type PageRegion struct {
	Start, End uint64
	Categories uint64
}

// Scan says what PagemapScan looks for: pages for which all of (categories
// xor Inverted) & Mask are set and, when AnyOf is not 0, one of AnyOf.
type Scan struct {
	Start, End uint64
	Flags      uint64
	Inverted   uint64
	Mask       uint64
	AnyOf      uint64
	Return     uint64 // categories to report; runs of equal value are joined
}

// pmScanArg is struct pm_scan_arg, 96 bytes.
type pmScanArg struct {
	size, flags, start, end, walkEnd uint64
	vec                              *PageRegion // as a number it would not follow a stack that moves
	vecLen, maxPages                 uint64
	inverted, mask, anyOf, ret       uint64
}

var scanVectors = sync.Pool{New: func() any { return new([1024]PageRegion) }}

// PagemapScan returns the runs of pages of the process behind pagemap (opened
// /proc/PID/pagemap) that match scan, ascending. Start and End are multiples
// of the page size.
//
// Expected errors: *Error with EPERM (ScanCheckWPAsync and untracked memory),
// ESRCH; ErrNotSupported before Linux 6.7. Source:
// Documentation/admin-guide/mm/pagemap.rst.
func (s *Sys) PagemapScan(pagemap *os.File, pid int, scan Scan) ([]PageRegion, error) {
	const op = "pagemap scan"
	if err := s.Check(op, pid); err != nil {
		return nil, scanError(op, err)
	}
	if PagemapScan.Disabled() {
		return nil, PagemapScan.Check()
	}
	var out []PageRegion
	vec := scanVectors.Get().(*[1024]PageRegion) //nolint:errcheck,forcetypeassert // as New returns
	defer scanVectors.Put(vec)
	for scan.Start < scan.End {
		arg := pmScanArg{
			size: uint64(unsafe.Sizeof(pmScanArg{})), flags: scan.Flags, start: scan.Start, end: scan.End,
			vec: &vec[0], vecLen: uint64(len(vec)),
			inverted: scan.Inverted, mask: scan.Mask, anyOf: scan.AnyOf, ret: scan.Return,
		}
		n, _, errno := unix.Syscall(unix.SYS_IOCTL, pagemap.Fd(), pagemapScanIoctl, uintptr(unsafe.Pointer(&arg)))
		switch errno {
		case 0:
		case unix.EINTR:
			continue
		default:
			return nil, scanError(op, &Error{Op: op, PID: pid, Errno: errno})
		}
		out = appendRegions(out, vec[:n])
		if arg.walkEnd <= scan.Start {
			return nil, &Error{Op: op, PID: pid, Errno: unix.EIO}
		}
		progressed(s)
		scan.Start = arg.walkEnd
	}
	return out, nil
}

// scanError replaces ENOTTY, the answer of kernels without the ioctl, by
// ErrNotSupported and names the first kernel that has it.
func scanError(op string, err error) error {
	if isErrno(err, unix.ENOTTY) {
		return fmt.Errorf("kernel: %s (Linux 6.7): %w", op, ErrNotSupported)
	}
	return err
}

// appendRegions joins runs that a full vector cut in two.
func appendRegions(out, more []PageRegion) []PageRegion {
	for _, r := range more {
		if k := len(out) - 1; k >= 0 && out[k].End == r.Start && out[k].Categories == r.Categories {
			out[k].End = r.End
			continue
		}
		out = append(out, r)
	}
	return out
}

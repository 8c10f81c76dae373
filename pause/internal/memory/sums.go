package memory

import (
	"context"
	"runtime"
	"slices"
	"sort"
	"sync"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel"
)

// pageSums are the sums of a process's pages at one scan. Where the kernel cannot track writes, the pages that have
// changed are those whose sums differ at the next scan. Safe for concurrent use.
//
// Pages are read for an image or a standby after the scan. By then a running process may have changed them, and the
// kernel may have dropped those of MADV_FREE. If the program restores such a page, the next scan finds the old sum. So
// every later reading is compared with the scan.
type pageSums struct {
	runs  []kernel.Range
	first []int // of each run, the index into sums
	sums  []image.PageSum

	mu      sync.Mutex
	misread []kernel.Range // pages that were read with another sum
}

// sumBytes is how much is read at a time, so that it is still in the core's cache when it is summed.
const sumBytes = 256 << 10

// sumBuffers lets one goroutine for each core compute sums, for all processes of a pod together.
type sumBuffers chan []byte

func newSumBuffers() sumBuffers {
	free := make(sumBuffers, runtime.GOMAXPROCS(0))
	for range cap(free) {
		free <- nil // allocated at its first use
	}
	return free
}

// sumPages reads the ascending runs.
func sumPages(ctx context.Context, free sumBuffers, read ReadPages, runs []kernel.Range) (*pageSums, error) {
	s, pages := &pageSums{runs: runs, first: make([]int, len(runs))}, 0
	for i, r := range runs {
		s.first[i], pages = pages, pages+int(r.Len()/pageSize)
	}
	s.sums = make([]image.PageSum, pages)
	units := cut(runs, sumBytes)
	return s, spread(ctx, cap(free), len(units), func(i int) error {
		buf := slices.Grow(<-free, sumBytes)
		defer func() { free <- buf }()
		local, rest := make([][]byte, len(units[i])), buf[:sumBytes]
		for n, r := range units[i] {
			local[n], rest = rest[:r.Len()], rest[r.Len():]
		}
		if err := read(local, units[i]); err != nil {
			return err
		}
		eachPage(local, units[i], func(addr uint64, page []byte) { *s.find(addr) = image.SumPage(page) })
		return nil
	})
}

func eachPage(local [][]byte, remote []kernel.Range, fn func(addr uint64, page []byte)) {
	for i, r := range remote {
		for at := uint64(0); at < r.Len(); at += pageSize {
			fn(r.Start+at, local[i][at:at+pageSize])
		}
	}
}

// find returns the sum of a page, or nil if the scan has not found that page.
func (s *pageSums) find(addr uint64) *image.PageSum {
	i := sort.Search(len(s.runs), func(i int) bool { return s.runs[i].End > addr })
	if i == len(s.runs) || addr < s.runs[i].Start {
		return nil
	}
	return &s.sums[s.first[i]+int((addr-s.runs[i].Start)/pageSize)]
}

// appendPage adds a page to a list of ranges.
func appendPage(list []kernel.Range, addr uint64) []kernel.Range {
	if n := len(list); n > 0 && list[n-1].End == addr {
		list[n-1].End += pageSize
		return list
	}
	return append(list, kernel.Range{Start: addr, End: addr + pageSize})
}

// listChanges returns the pages that an earlier scan has not found with the same sums. before may be nil.
func (s *pageSums) listChanges(before *pageSums) []kernel.Range {
	if before == nil {
		return s.runs
	}
	var changed []kernel.Range
	for i, r := range s.runs {
		for n, addr := s.first[i], r.Start; addr < r.End; n, addr = n+1, addr+pageSize {
			if was := before.find(addr); was == nil || *was != s.sums[n] {
				changed = appendPage(changed, addr)
			}
		}
	}
	return changed
}

// checkReads returns a reader that notes the pages which are not as at the scan. s may be nil.
func (s *pageSums) checkReads(read ReadPages) ReadPages {
	if s == nil {
		return read
	}
	return func(local [][]byte, remote []kernel.Range) error {
		if err := read(local, remote); err != nil {
			return err
		}
		var misread []kernel.Range
		eachPage(local, remote, func(addr uint64, page []byte) {
			if sum := s.find(addr); sum == nil || *sum != image.SumPage(page) {
				misread = appendPage(misread, addr)
			}
		})
		s.mu.Lock()
		defer s.mu.Unlock()
		s.misread = append(s.misread, misread...)
		return nil
	}
}

// listMisread returns the pages that checkReads has noted. s may be nil.
func (s *pageSums) listMisread() []kernel.Range {
	if s == nil {
		return nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.misread)
}

// scanSums determines s.written. With mark, it numbers the scan, and keeps the sums unless tracking rests.
func (q *space) scanSums(ctx context.Context, im *image.Process, s *scanned, mark bool) error {
	t := &q.tracker
	var now *pageSums
	sum := func() error {
		read, err := q.frozenReader(s.present, unreadable(im))
		if err == nil {
			now, err = sumPages(ctx, q.sumBuffers, read, slices.Clone(s.present))
		}
		return err
	}
	if s.written = s.present; t.sums != nil {
		if err := sum(); err != nil {
			return err
		}
		s.written = now.listChanges(t.sums)
	}
	if !mark {
		return nil
	}
	t.record(s.written)
	if t.sums = nil; q.rests(s.present, s.written) {
		return nil
	}
	if now == nil {
		if err := sum(); err != nil {
			return err
		}
	}
	t.sums, t.armed = now, true
	return nil
}

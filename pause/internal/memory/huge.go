package memory

import (
	"hash/maphash"
	"maps"
	"slices"
	"sync"

	"github.com/lampause/lampause/internal/kernel"
)

// The kernel splits a huge page at the first write after a fork, or after a userfaultfd has protected it. What was
// split is collapsed again (collapse.go). A huge page that was written is then left unprotected, and counts as written,
// until it seems to be constant.

// hugePages remembers where a process has had huge pages. The zero value is ready.
type hugePages struct {
	mu     sync.Mutex // guards blocks, from which a collapse removes
	blocks map[uint64]*block

	seed        maphash.Seed
	split       []kernel.Range // blocks that were in small pages at the last scan, as far as known
	unprotected []kernel.Range // blocks that the last numbered scan has left so
	onTrial     bool           // it has protected blocks that were not
}

// block is memory that is, or was, one huge page.
type block struct {
	protected   bool
	sample      uint64 // hash of its first page at the last checkpoint, once its rest is over
	rest, spell int    // checkpoints until protection is considered again, and how many those were at first
}

// longestRest is the most checkpoints for which a block stays unprotected because protecting it has split it.
const longestRest = 64

func blockAt(addr uint64) kernel.Range { return kernel.Range{Start: addr, End: addr + hugeSize} }

// wholeBlocks returns the addresses of the blocks that the ascending ranges cover.
func wholeBlocks(list []kernel.Range) (addrs []uint64) {
	for _, r := range list {
		for at := (r.Start + hugeSize - 1) &^ (hugeSize - 1); at+hugeSize <= r.End; at += hugeSize {
			addrs = append(addrs, at)
		}
	}
	return addrs
}

// note takes in a scan. Blocks that lack a page are forgotten: collapsing them would take more memory.
func (h *hugePages) note(s *scanned) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.onTrial = false; len(h.blocks) == 0 && len(s.huge) == 0 {
		h.split = nil
		return
	}
	now, huge := map[uint64]*block{}, wholeBlocks(s.huge)
	var split []kernel.Range
	for _, at := range wholeBlocks(kernel.Joined(s.present)) {
		_, isHuge := slices.BinarySearch(huge, at)
		switch b := h.blocks[at]; {
		case b == nil && isHuge:
			now[at] = &block{}
		case b != nil:
			if now[at] = b; !isHuge {
				split = append(split, blockAt(at))
			}
		}
	}
	h.blocks, h.split = now, kernel.Joined(split)
}

// all returns the blocks, ascending.
func (h *hugePages) all() (list []kernel.Range) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, at := range slices.Sorted(maps.Keys(h.blocks)) {
		list = append(list, blockAt(at))
	}
	return kernel.Joined(list)
}

func (h *hugePages) forget(addr uint64) {
	h.mu.Lock()
	defer h.mu.Unlock()
	delete(h.blocks, addr)
}

// chooseUnprotected sets h.unprotected: the blocks that the program is likely to write before the next checkpoint.
// A wrong guess costs time, and hides no write.
func (h *hugePages) chooseUnprotected(written []kernel.Range, read func(addr uint64, page []byte) error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.seed == (maphash.Seed{}) {
		h.seed = maphash.MakeSeed()
	}
	var list []kernel.Range
	page := make([]byte, pageSize)
	for at, b := range h.blocks {
		if b.protected && !touches(written, blockAt(at)) {
			continue
		}
		if b.spell == 0 && !b.protected { // it is new
			b.protected, h.onTrial = true, true
			continue
		}
		if b.protected {
			b.spell = min(max(restCheckpoints, 2*b.spell), longestRest)
			b.protected, b.rest = false, b.spell
		}
		if b.rest = max(0, b.rest-1); b.rest == 0 && read(at, page) == nil {
			sample := maphash.Bytes(h.seed, page)
			b.protected, b.sample = sample == b.sample, sample
			h.onTrial = h.onTrial || b.protected
		}
		if !b.protected {
			list = append(list, blockAt(at))
		}
	}
	h.unprotected = kernel.Joined(list)
}

// touches reports whether one of the ascending ranges overlaps r.
func touches(list []kernel.Range, r kernel.Range) bool {
	i, _ := slices.BinarySearchFunc(list, r.Start, func(e kernel.Range, start uint64) int {
		if e.End <= start {
			return -1
		}
		return 1
	})
	return i < len(list) && list[i].Start < r.End
}

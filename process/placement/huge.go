package placement

import (
	"cmp"
	"context"
	"os"
	"slices"
	"strings"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/process/ptrace"
)

// Where transparent huge pages apply, the first write to a block allocates all of it, unless the block has a page
// table. That is right for a block of which the process had every page. The others get a small page first.
// Source: Documentation/admin-guide/mm/transhuge.rst.

// hugeMode returns "always", "madvise", or another word if this machine gives no huge pages.
var hugeMode = sync.OnceValue(func() string {
	text, _ := os.ReadFile("/sys/kernel/mm/transparent_hugepage/enabled") //nolint:errcheck // none then
	_, rest, _ := strings.Cut(string(text), "[")
	mode, _, _ := strings.Cut(rest, "]")
	return mode
})

// anonymous returns the writable anonymous memory of p, and the part in which a write may allocate a huge page.
func anonymous(p *image.Process, mode string) (all, huge []kernel.Range) {
	for i := range p.Maps {
		m := &p.Maps[i]
		if m.Kind != image.MapAnon && m.Kind != image.MapHeap && m.Kind != image.MapStack || m.Object != 0 || m.Prot&unix.PROT_WRITE == 0 {
			continue
		}
		r := kernel.Range{Start: m.Start, End: m.End}
		if all = append(all, r); mode == "always" && !slices.Contains(m.Advice, "nh") || mode == "madvise" && slices.Contains(m.Advice, "hg") {
			huge = append(huge, r)
		}
	}
	return kernel.Joined(all), kernel.Joined(huge)
}

// MayBeHuge returns the memory of p in which a write may allocate a huge page, ascending.
func MayBeHuge(p *image.Process) []kernel.Range {
	_, huge := anonymous(p, hugeMode())
	return huge
}

// Zeroes returns the pages of zeroes that a restore of p writes: those that took memory, where it matters on which
// node or in how large a page. Both lists ascend.
func Zeroes(p *image.Process, data, zeroes []kernel.Range) []kernel.Range {
	return zeroesToWrite(p, hugeMode(), here().hasSeveral(), data, zeroes)
}

// recorded returns the placement of p. Without one, as in releases up to c984175b, zeroes may have taken no memory.
func recorded(p *image.Process) *image.Placement {
	return cmp.Or(p.Placement, &image.Placement{SharedZeros: true})
}

func zeroesToWrite(p *image.Process, mode string, severalNodes bool, data, zeroes []kernel.Range) []kernel.Range {
	was := recorded(p)
	all, huge := anonymous(p, mode)
	if severalNodes && len(was.Threads) > 0 && !was.SharedZeros {
		return kernel.Intersect(zeroes, all)
	}
	var full []kernel.Range
	for _, b := range blocksOf(kernel.Intersect(kernel.Joined(slices.Concat(data, zeroes)), huge)) {
		if b.pages == hugeSize/pageSize {
			full = append(full, b.whole())
		}
	}
	zeroes = kernel.Intersect(zeroes, kernel.Joined(full))
	if !was.SharedZeros {
		return zeroes
	}
	var few []kernel.Range // of a block that is mostly data
	for _, b := range blocksOf(zeroes) {
		if b.pages < hugeSize/pageSize/2 {
			few = append(few, b.ranges...)
		}
	}
	return few
}

// smallBlocks returns a page of each block that must not become a huge page, and has none of filled yet.
func smallBlocks(p *image.Process, mode string, runs Runs, present, filled []kernel.Range) (pages []uint64) {
	_, huge := anonymous(p, mode)
	if len(huge) == 0 {
		return nil
	}
	begun := map[uint64]bool{}
	for _, b := range blocksOf(filled) {
		begun[b.whole().Start] = true
	}
	refused := p.Attributes["no huge pages"] == 1 // it is set after the pages are written
	for _, b := range blocksOf(kernel.Intersect(present, huge)) {
		if !begun[b.whole().Start] && (refused || b.pages < hugeSize/pageSize || !runs.isUniform(b.whole())) {
			pages = append(pages, b.page(0))
		}
	}
	return pages
}

// KeepSmall precedes the writing of the pages in present to a new process, which has those in filled already.
// Blocks that were no huge page then do not become one. Both lists ascend.
//
// Expected errors: those of ptrace.Batch.RunAll and of writing to the process.
func KeepSmall(ctx context.Context, f *ptrace.Frozen, p *image.Process, present, filled []kernel.Range) error {
	runs := Of(p.Placement)
	pages := smallBlocks(p, hugeMode(), runs, present, filled)
	if len(pages) == 0 {
		return nil
	}
	b := f.Batch(f.Leader())
	was := b.Call(unix.SYS_PRCTL, unix.PR_GET_THP_DISABLE, 0, 0, 0, 0)
	b.Call(unix.SYS_PRCTL, unix.PR_SET_THP_DISABLE, 1, 0, 0, 0)
	if err := b.RunAll(ctx); err != nil {
		return err
	}
	for _, addr := range pages {
		if err := runs.Write(addr, []byte{0}, f.WriteMem); err != nil {
			return err
		}
	}
	state := uint64(max(0, was.Ret)) // its first bit is the switch, the others are flags
	b.Call(unix.SYS_PRCTL, unix.PR_SET_THP_DISABLE, state&1, state&^1, 0, 0)
	return b.RunAll(ctx)
}

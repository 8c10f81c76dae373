package wishes

import (
	"encoding/binary"
	"fmt"

	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/arch"
	"github.com/lampause/lampause/internal/kernel/procfs"
)

// Unkept returns the memory that the frozen process pid does not want saved, as whole pages in
// ascending order. maps are its mappings, read reads its memory. Memory that callbacks refill
// counts only if the callbacks were called before this checkpoint.
//
// Expected errors: those of read and of reading /proc.
func Unkept(pid int, maps []procfs.Map, read func(addr uint64, b []byte) error) ([]kernel.Range, error) {
	var out []kernel.Range
	for i := range maps {
		if !isPage(&maps[i]) {
			continue
		}
		b := make([]byte, pageSize)
		st, err := procfs.ReadStatus(pid)
		if err == nil {
			err = read(maps[i].Start, b)
		}
		if err != nil {
			return nil, fmt.Errorf("page of lampause.h: %w", err)
		}
		if valid(b, st.Inner()) {
			out = append(out, rangesIn(b)...)
		}
	}
	return kernel.Joined(out), nil
}

// rangesIn reads the ranges of a page, leaving out what makes no sense.
func rangesIn(b []byte) []kernel.Range {
	const unit, rebuilt = 4096, 1
	order := word(b, atOrder)
	asked := Event(order%8) == before && word(b, atDone) == order && word(b, atAttended) == 1 && word(b, atStatus) == 0
	var out []kernel.Range
	for i := range ranges {
		at := atRanges + 16*i
		start, end := binary.LittleEndian.Uint64(b[at:]), binary.LittleEndian.Uint64(b[at+8:])
		if start&rebuilt != 0 && !asked {
			continue
		}
		if start &^= rebuilt; start != 0 && start%unit == 0 && end%unit == 0 && start < end && end <= arch.UserEnd {
			out = append(out, kernel.Range{Start: start, End: end})
		}
	}
	return out
}

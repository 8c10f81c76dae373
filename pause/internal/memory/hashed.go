package memory

import (
	"hash/maphash"

	"github.com/lampause/lampause/internal/kernel"
)

// pageHashes finds unchanged pages by their contents, where no help from the kernel is acceptable. That reads all
// memory in the stall. It does not see a change that was undone between two scans.
type pageHashes struct {
	seed maphash.Seed
	last map[uint64]uint64 // by address, at the last numbered scan
}

// scanHashes determines s.written; with mark, it numbers the scan.
func (q *space) scanHashes(s *scanned, mark bool) error {
	t := &q.tracker
	same, now, err := hashPages(q.Frozen.ReadForce, t.hashes.seed, s.present, t.hashes.last)
	if err != nil {
		return err
	}
	s.written = kernel.Subtract(s.present, kernel.Joined(same))
	if mark {
		t.record(s.written)
		t.hashes.last = now
	}
	return nil
}

// hashPages returns the hashes of the pages in list by address, and the pages that have the same ones in before.
func hashPages(read func(addr uint64, pages []byte) error, seed maphash.Seed, list []kernel.Range, before map[uint64]uint64) (same []kernel.Range, now map[uint64]uint64, err error) {
	now = make(map[uint64]uint64, len(before))
	buf := make([]byte, 64*pageSize)
	for _, r := range kernel.Pieces(list, uint64(len(buf))) {
		if err := read(r.Start, buf[:r.End-r.Start]); err != nil {
			return nil, nil, err
		}
		for at := r.Start; at < r.End; at += pageSize {
			now[at] = maphash.Bytes(seed, buf[at-r.Start:][:pageSize])
			if old, ok := before[at]; ok && old == now[at] {
				same = append(same, kernel.Range{Start: at, End: at + pageSize})
			}
		}
	}
	return same, now, nil
}

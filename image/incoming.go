package image

import (
	"context"
	"fmt"
	"slices"

	"golang.org/x/sys/unix"
)

// incoming is a file that is being received. Its pages are hashed as they come, and compared with
// the index that comes after them.
type incoming struct {
	out  directFile
	size int64    // so far
	sums []uint64 // of the pages of the file, the header included
}

// add appends b. Only the last piece of a file may end within a page.
func (in *incoming) add(b []byte) error {
	for page := range slices.Chunk(b[:len(b)&^(pageSize-1)], pageSize) {
		in.sums = append(in.sums, pageSum(page))
	}
	if _, err := in.out.Write(b); err != nil {
		return err
	}
	// Keep dirty pages few, so that the log's own syncs do not wait for ours.
	if in.size += int64(len(b)); in.size%(16<<20) < int64(len(b)) {
		_ = unix.SyncFileRange(int(in.out.Fd()), 0, 0, unix.SYNC_FILE_RANGE_WRITE) //nolint:errcheck // a hint
	}
	return nil
}

// match compares the pages of a file that were hashed while it was written with
// its index. A compressed file is read again.
func (p *pageFile) match(ctx context.Context, sums []uint64) error {
	if p.comp != CompressNone {
		return p.verify(ctx, 1)
	}
	_, runs, err := p.index()
	if err != nil {
		return err
	}
	if r := mismatch(runs, sums); r != nil {
		return fmt.Errorf("%w: %s: checksum of the run at %x", ErrCorrupt, p.part.name(), r.Addr)
	}
	return nil
}

// mismatch returns the first run of an uncompressed file that does not have the sums of its pages; nil if all do.
func mismatch(runs []Run, sums []uint64) *Run {
	for i := range runs {
		r := &runs[i]
		if r.Zero || r.seg != 0 {
			continue
		}
		first := int(r.offset / pageSize)
		if first+len(r.sums) > len(sums) || !slices.Equal(r.sums, sums[first:first+len(r.sums)]) {
			return r
		}
	}
	return nil
}

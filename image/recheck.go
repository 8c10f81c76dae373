package image

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math/bits"
	"os"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/job"
)

// With each epoch, a holder reads again the files that the epoch shares with earlier ones, as it would inherit their
// damage. It reads at most the larger of these, so that much memory at rest does not make checkpoints rare.
const (
	recheckBytes = 4 << 30
	recheckShare = 8 // one part in so many of the files
)

// recheckHelperBytes is what it reads of the copies of lampause's programs, for which the installed ones can stand in.
const recheckHelperBytes = 4 << 20

// window is a range of the bytes of some files in a row. It continues at the first after the last.
type window struct{ start, bytes, total int64 }

// windowOf returns what is read again of total bytes at an epoch. The start advances by the golden ratio, which spreads
// the windows evenly also where only every n-th epoch arrives. So no holder has to remember a position.
func windowOf(e job.Epoch, least, total int64) window {
	const golden = 0x9e3779b97f4a7c15 // of 1<<64

	start, _ := bits.Mul64(uint64(e)*golden, uint64(total))            //nolint:gosec // not negative
	return window{int64(start), max(least, total/recheckShare), total} //nolint:gosec // below total
}

// overlaps reports whether the window has any of n bytes from at.
func (w window) overlaps(at, n int64) bool {
	return (at-w.start+w.total)%w.total < w.bytes || at <= w.start && w.start < at+n
}

// recheck reads the window of an epoch from files of dir, and returns what is wrong with each that fails.
func recheck(ctx context.Context, dir *os.File, files []*pageFile, e job.Epoch) map[*pageFile]error {
	var own, helpers []*pageFile
	for _, f := range files {
		if f.part.kind == kindHelper {
			helpers = append(helpers, f)
		} else {
			own = append(own, f)
		}
	}
	failed := recheckWindow(ctx, dir, own, e, recheckBytes)
	maps.Copy(failed, recheckWindow(ctx, dir, helpers, e, recheckHelperBytes))
	return failed
}

// recheckWindow is recheck for files of which it reads at least so many bytes.
func recheckWindow(ctx context.Context, dir *os.File, files []*pageFile, e job.Epoch, least int64) map[*pageFile]error {
	slices.SortFunc(files, func(a, b *pageFile) int {
		return cmp.Or(cmp.Compare(a.part.Epoch, b.part.Epoch), cmp.Compare(a.part.name(), b.part.name()))
	})
	var total, at int64
	for _, f := range files {
		total += f.size
	}
	w, failed := windowOf(e, least, total), map[*pageFile]error{}
	for _, f := range files {
		if w.overlaps(at, f.size) {
			if err := f.recheck(ctx, dir, func(r *Run) bool { return w.overlaps(at+r.offset, int64(r.stored)) }); err != nil {
				failed[f] = err
			}
		}
		at += f.size
	}
	return failed
}

// recheck checks the index and some runs. It reads past the page cache, which would hide the state of the disk.
func (p *pageFile) recheck(ctx context.Context, dir *os.File, wanted func(*Run) bool) error {
	_, runs, err := p.index()
	if err != nil {
		return err
	}
	if p.direct == nil {
		p.direct = reopenDirect(dir, p)
		defer p.closeDirect()
	}
	runs = slices.DeleteFunc(runs, func(r Run) bool { return r.Zero || r.seg != 0 || !wanted(&r) })
	return eachRun(ctx, 1, runs, func(r *Run, buf []byte) error { return p.readRun(r, buf[:r.Len()]) })
}

// Suspect makes all who share the files of a damaged image read them in full before they do so again. It marks them
// as modified, which all links to them show.
//
// Expected errors: those of the file system.
func (d *JobDir) Suspect(epoch job.Epoch, pod job.PodIndex) error {
	dir, err := openDirBeneath(d.dir, epochName(epoch)+"/"+podName(int(pod)))
	if err != nil {
		return fmt.Errorf("job %d epoch %d pod %d: %w", d.id, epoch, pod, err)
	}
	defer func() { _ = dir.Close() }() // read only
	names, err := listDir(dir)
	now := []unix.Timespec{{Nsec: unix.UTIME_NOW}, {Nsec: unix.UTIME_NOW}}
	for _, name := range names {
		err = errors.Join(err, unix.UtimesNanoAt(int(dir.Fd()), name, now, unix.AT_SYMLINK_NOFOLLOW))
	}
	return err
}

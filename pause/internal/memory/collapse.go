package memory

import (
	"context"
	"errors"
	"os"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/process/ptrace"
)

// collapse makes huge pages again of those that were split, while the program runs.
type collapse struct {
	q       *space
	adviser *ptrace.Adviser
	blocks  []kernel.Range
	uffd    int // a duplicate of the tracker's; -1 without

	onTrial bool // see hugePages

	resumed, unforked, hurry *signal
}

// signal is a channel that may be closed repeatedly.
type signal struct {
	c    chan struct{}
	send func()
}

func newSignal() *signal {
	c := make(chan struct{})
	return &signal{c, sync.OnceFunc(func() { close(c) })}
}

// endedPoll is how often a collapse that waits checks whether its process has ended or executed another program: it
// would keep the memory in use.
const endedPoll = 250 * time.Millisecond

// trialLooks are the pauses after which a collapse looks again for newly protected blocks that the program has
// written. One that is split later stays so until the next checkpoint.
func trialLooks() []time.Duration {
	return []time.Duration{2 * time.Second, 6 * time.Second, 20 * time.Second}
}

// collapseLater arranges for the huge pages of a frozen process to be restored when it has resumed, and its fork has
// ended. The next scan cancels that. It is only for speed, so a failure leaves them to a later checkpoint.
func (s *Epoch) collapseLater(ctx context.Context, c *Copy) {
	q, g := c.of, s.pool
	job := &collapse{q: q, blocks: q.huge.split, uffd: -1, onTrial: q.huge.onTrial, resumed: s.resumed, unforked: c.unforked, hurry: g.hurry}
	if c.unforked != nil || job.onTrial {
		job.blocks = q.huge.all()
	}
	// A polled limit would count the memory of the adviser, although it is the program's.
	if len(job.blocks) == 0 || s.still || q.reaper || g.Options.Polled.IsSet() || !kernel.Collapse.Available() {
		return
	}
	var err error
	if job.adviser, err = ptrace.NewAdviser(ctx, q.Frozen); err != nil {
		g.Options.Log.Debug().Err(err).Msg("huge pages are not restored")
		return
	}
	if q.tracker.fd >= 0 {
		job.uffd, _ = unix.FcntlInt(uintptr(q.tracker.fd), unix.F_DUPFD_CLOEXEC, 0) // with -1, protected blocks stay split
	}
	ctx, q.cancelCollapse = context.WithCancel(context.WithoutCancel(ctx))
	release := q.KeepTracer()
	g.collapses.Go(func() {
		defer release()
		if err := errors.Join(job.run(ctx), job.adviser.Close()); err != nil {
			g.Options.Log.Debug().Err(err).Msg("not all huge pages are restored")
		}
		if job.uffd >= 0 {
			_ = unix.Close(job.uffd) // a duplicate
		}
	})
}

// AwaitHugePages returns when the huge pages that checkpoints have split are restored. All epochs must be released.
func (g *Pool) AwaitHugePages() {
	g.hurry.send()
	g.collapses.Wait()
	g.hurry = newSignal()
}

// endCollapse cancels the collapse that is under way, if any. It need not wait: like khugepaged, a collapse changes
// no contents, and can only make pages count as written.
func (q *space) endCollapse() {
	if q.cancelCollapse != nil {
		q.cancelCollapse()
	}
}

func (c *collapse) run(ctx context.Context) error {
	if !c.await(ctx, c.resumed, nil) || c.unforked != nil && !c.await(ctx, c.unforked, nil) {
		return nil
	}
	pm, err := c.q.pagemap()
	if err != nil {
		return err
	}
	defer func() { _ = pm.Close() }() // read only
	advise := func(r kernel.Range) error {
		if c.adviser.Alone() {
			return kernel.ErrGone
		}
		return c.adviser.Advise(ctx, r, unix.MADV_COLLAPSE)
	}
	err = c.q.collapse(ctx, pm, c.uffd, c.blocks, advise)
	for _, pause := range trialLooks() {
		if err != nil || !c.onTrial || !c.await(ctx, c.hurry, time.After(pause)) {
			break
		}
		err = c.q.collapse(ctx, pm, c.uffd, c.blocks, advise)
	}
	return err
}

// await reports whether the signal or the timeout came while the collapse was still wanted.
func (c *collapse) await(ctx context.Context, s *signal, timeout <-chan time.Time) bool {
	tick := time.NewTicker(endedPoll)
	defer tick.Stop()
	for !c.adviser.Alone() {
		select {
		case <-s.c:
			return true
		case <-timeout:
			return true
		case <-ctx.Done():
			return false
		case <-tick.C:
		}
	}
	return false
}

// collapseNow restores the huge pages of a frozen process, where all pages are among the ascending ranges.
func (q *space) collapseNow(ctx context.Context, within []kernel.Range) error {
	blocks := kernel.Intersect(q.huge.split, within)
	if len(blocks) == 0 || !kernel.Collapse.Available() {
		return nil
	}
	pm, err := q.pagemap()
	if err != nil {
		return err
	}
	defer func() { _ = pm.Close() }() // read only
	return q.collapse(ctx, pm, q.tracker.fd, blocks, func(r kernel.Range) error {
		return q.Frozen.Inject(ctx, unix.SYS_MADVISE, r.Start, r.Len(), unix.MADV_COLLAPSE)
	})
}

// collapse calls advise for each of the blocks that has all its pages, and small ones. It forgets those that the
// kernel refuses for good. A block must not have a protected page, so it counts as written afterwards.
func (q *space) collapse(ctx context.Context, pm *os.File, uffd int, blocks []kernel.Range, advise func(kernel.Range) error) error {
	sys := q.Tracer.Sys()
	for _, piece := range kernel.Pieces(blocks, 32*hugeSize) {
		small, err := q.smallPages(pm, piece)
		if err != nil {
			return err
		}
		for _, at := range wholeBlocks(small) {
			if ctx.Err() != nil {
				return nil //nolint:nilerr // the next checkpoint goes on with it
			}
			if uffd >= 0 {
				_ = sys.UffdUnprotect(uffd, q.PID, blockAt(at)) // it may not be registered
			}
			switch err := twice(func() error { return advise(blockAt(at)) }); { // the kernel may hold a page for a moment
			case errors.Is(err, unix.EINVAL):
				q.huge.forget(at)
			case errors.Is(err, unix.ENOMEM), errors.Is(err, unix.EBUSY): // of the machine, or of the control group
				return nil
			case err != nil && !errors.Is(err, unix.EAGAIN):
				return err
			}
		}
	}
	return nil
}

// smallPages returns the pages in r that are not known to be huge, and that the process shares with no other.
func (q *space) smallPages(pm *os.File, r kernel.Range) (small []kernel.Range, _ error) {
	sys := q.Tracer.Sys()
	found, err := sys.PagemapScan(pm, q.PID, kernel.Scan{Start: r.Start, End: r.End, Mask: kernel.PageIsHuge, Return: kernel.PageIsHuge})
	if err != nil && !errors.Is(err, kernel.ErrNotSupported) {
		return nil, err
	}
	var huge []kernel.Range
	for _, f := range found {
		huge = append(huge, kernel.Range{Start: f.Start, End: f.End})
	}
	return sys.PagemapRead(pm, q.PID, kernel.Subtract([]kernel.Range{r}, huge), func(e uint64) bool { return e&kernel.EntryExclusive != 0 })
}

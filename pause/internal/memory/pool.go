package memory

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"sync"
	"sync/atomic"

	"github.com/rs/zerolog"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/pause/internal/tree"
)

// ErrBudget means that the copy would need more memory than is allowed.
var ErrBudget = errors.New("memory budget exceeded")

// Options configure a Pool. Fields without a comment are those of pause.Config.
type Options struct {
	Backing        string
	Budget         int64
	ImagesInMemory bool
	NoTracking     bool
	Polled         job.PolledLimit
	Workers        int
	Log            zerolog.Logger

	MayLinger bool // the caller can freeze the processes while an image is written

	FS        fs.FS                   // has /proc and the control groups; nil: the machine's
	Available func(pids ...int) int64 // free bytes; nil: as FS says
}

// Pool holds the write trackers of a pod's processes and the buffers for their copies.
type Pool struct {
	Options Options // Backing may change between epochs

	tree      *tree.Tree
	available func(pids ...int) int64
	gauge     *gauge
	collapses sync.WaitGroup
	hurry     *signal // ends their pauses

	mu      sync.Mutex // guards the fields below while ranks are worked on in parallel
	spaces  map[*tree.Process]*space
	spares  []*buffer // for the next snapshot
	inUse   int64     // bytes of all buffers
	limit   int64     // of inUse during a stall; 0 outside of one
	threads int       // of all processes, at the last checkpoint
	closed  bool
}

// NewPool returns an empty pool for the processes of t.
func NewPool(t *tree.Tree, o Options) *Pool {
	g := &Pool{Options: o, tree: t, available: o.Available, gauge: &gauge{FS: o.FS, polled: polled{PolledLimit: o.Polled}}, spaces: map[*tree.Process]*space{}}
	if g.hurry = newSignal(); o.FS == nil {
		g.gauge.FS = os.DirFS("/")
	}
	if o.Available == nil {
		g.available = g.gauge.available
	}
	return g
}

// InUse returns the bytes of all buffers. Safe from any goroutine.
func (g *Pool) InUse() int64 {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.inUse
}

// Close frees the spare buffers, and from now on those that epochs give back.
func (g *Pool) Close() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.releaseSpares()
	g.closed = true
}

// Workers is how many goroutines copy the memory of one of n processes.
func (g *Pool) Workers(n int) int {
	if g.Options.Workers > 0 {
		return g.Options.Workers
	}
	return max(1, image.Workers()/max(1, n))
}

// mayStand reports whether the processes may be kept frozen for as long as an image is written.
func (c *Options) mayStand() bool { return c.Backing == backingDisk || c.MayLinger }

// Prepare makes the buffers of the next epoch, and fills them from the committed one, which may be nil.
//
// Expected errors: ErrBudget.
func (g *Pool) Prepare(ctx context.Context, committed *Epoch) error {
	if g.Options.Backing == backingDisk {
		return nil
	}
	if err := g.prepare(ctx); err != nil || committed == nil {
		return err
	}
	return g.prefill(ctx, committed)
}

// lookEvery is after how many bytes prefill checks whether memory is short.
const lookEvery = 64 << 20

// prefill makes a second copy of what is kept, where there is none yet, so that even the second
// checkpoint copies only what changed.
func (g *Pool) prefill(ctx context.Context, snap *Epoch) error {
	var filled atomic.Uint64
	for _, c := range snap.procs {
		m, ok := c.pages.(*ramCopy)
		if !ok || m.scan == 0 || m.of != g.space(g.tree.Known(c.of.PID)) || g.hasCopy(m.of) {
			continue
		}
		buf, err := g.takeBuffer(m.size)
		if err != nil {
			return err
		}
		second := newRAMCopy(m.runs, buf)
		list := kernel.Pieces(m.runs, unitSize)
		err = spread(ctx, g.Workers(2), len(list), func(i int) error {
			if n := list[i].Len(); filled.Add(n)%lookEvery < n { // Relieve has to wait meanwhile
				if crowds, _ := g.Pressure(0); crowds {
					return fmt.Errorf("the ranks need the memory of the spare copy: %w", ErrBudget)
				}
			}
			copy(second.view(list[i]), m.view(list[i]))
			return nil
		})
		if err != nil {
			g.giveBuffer(buf)
			return err
		}
		second.scan, second.of = m.scan, m.of
		g.giveCopy(second)
	}
	return nil
}

// place finds room for a copy of what a scan found, and says which pages must
// be copied: all, or those written since the older copy in the same place.
func (g *Pool) place(q *space, s *scanned) (m *ramCopy, wanted []kernel.Range, err error) {
	if old := g.takeCopy(q); old != nil {
		written, ok := q.tracker.since(old.scan)
		if m = reuse(s.present, old); m != nil && ok {
			m.scan, m.of = q.tracker.seq, q
			missing := kernel.Subtract(m.runs, old.runs)
			return m, kernel.Joined(append(missing, kernel.Intersect(m.runs, written)...)), nil
		}
		g.giveBuffer(old.buf)
	}
	buf, err := g.takeBuffer(int(kernel.Total(s.present)))
	if err != nil {
		return nil, nil, err
	}
	m = newRAMCopy(s.present, buf)
	m.taken = q.lastScan()
	return m, m.runs, nil
}

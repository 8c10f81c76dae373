package memory

import (
	"errors"
	"io/fs"
	"os"
	"sync"

	"github.com/rs/zerolog"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/pause/internal/tree"
)

// ErrBudget means that the copy would need more memory than is allowed.
var ErrBudget = errors.New("memory budget exceeded")

// Values of pause.Backing; any other means the buffer.
const (
	backingFork = "fork"
	backingDisk = "disk"
)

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

	sumBuffers sumBuffers

	mu      sync.Mutex // guards the fields below while ranks are worked on in parallel
	spaces  map[*tree.Process]*space
	spares  map[owner]*ramCopy // for the next epoch
	inUse   int64              // bytes of all buffers
	threads int                // of all processes, at the last checkpoint
	closed  bool
}

// NewPool returns an empty pool for the processes of t.
func NewPool(t *tree.Tree, o Options) *Pool {
	g := &Pool{Options: o, tree: t, available: o.Available, gauge: &gauge{FS: o.FS, polled: polled{PolledLimit: o.Polled}}, spaces: map[*tree.Process]*space{}, spares: map[owner]*ramCopy{}}
	if g.hurry, g.sumBuffers = newSignal(), newSumBuffers(); o.FS == nil {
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

func (g *Pool) setThreads(n int) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.threads = n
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

package pause

import (
	"os"
	"sync"
	"sync/atomic"

	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/pause/internal/tree"
)

// space is the address space of a process.
type space struct {
	*tree.Process
	tracker tracker
	flags   map[mapKey][]string // VmFlags that were read before
	// orphaned lists private mappings of deleted files. Their contents exist nowhere else, so all their
	// pages count as the process's own.
	orphaned []kernel.Range
	reaper   bool // the program would reap its orphans; see askReapers
	habits   habits

	// Set by the copying that goes on after a stall.
	stale     atomic.Bool  // flags are out of date
	afterFork atomic.Int64 // ns that writes after the last fork cost; 0 when not known
}

// group holds the processes of a pod and their tracers. Its methods are called
// with Pod.mu held.
type group struct {
	*tree.Tree
	cfg       Config
	available func(pids ...int) int64 // that of gauge
	gauge     *gauge
	externals []External
	files     identities // of mapped files

	mu      sync.Mutex // guards the fields below while ranks are worked on in parallel
	spaces  map[*tree.Process]*space
	spares  []*buffer // for the next snapshot
	inUse   int64     // bytes of all buffers
	limit   int64     // of inUse during a stall; 0 outside of one
	threads int       // of all processes, at the last checkpoint
	closed  bool
}

func newGroup(cfg Config) *group {
	m := &gauge{FS: os.DirFS("/")}
	return &group{cfg: cfg, Tree: tree.New(cfg.Sys, cfg.Fatal), available: m.available, gauge: m, spaces: map[*tree.Process]*space{}}
}

// space returns the address space of q, which lasts until the tree forgets q. It returns nil for nil.
func (g *group) space(q *tree.Process) *space {
	g.mu.Lock()
	defer g.mu.Unlock()
	if q == nil || g.spaces[q] != nil {
		return g.spaces[q]
	}
	s := &space{Process: q, tracker: tracker{fd: -1, off: g.cfg.NoTracking}}
	g.spaces[q] = s
	q.OnForget(func() {
		s.closeTracker()
		g.mu.Lock()
		defer g.mu.Unlock()
		delete(g.spaces, q)
	})
	return s
}

// close ends all tracers.
func (g *group) close() {
	g.Close()
	g.mu.Lock()
	defer g.mu.Unlock()
	g.releaseSpares()
	g.closed = true
}

package memory

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/lampause/lampause/pause/internal/timing"
)

// Epoch is the memory of a pod at a checkpoint. The zero value stands for memory that is in an image.
type Epoch struct {
	pool     *Pool
	resident int64        // bytes that the processes had at the freeze
	claim    *claim       // until it is written; may be nil
	lean     bool         // memory is short: processes are copied only if they cannot be forked
	still    bool         // see Still
	resumed  *signal      // the stall is over; nil before Start
	spare    func() int64 // Pool.room, for the processes of a stall
	procs    []*Copy
	objects  []*Copy // guarded by mu during the capture

	later   *background // copying after the stall; nil for none
	copies  *errgroup.Group
	copyCtx context.Context //nolint:containedctx // of copies
	cancel  context.CancelFunc

	mu       sync.Mutex // guards the fields below
	room     int64      // bytes that forks of this checkpoint may still need
	standing string     // why the processes stay frozen until the image is written; "" when they need not
}

// Begin claims memory for a checkpoint of the frozen processes, which have resident bytes.
func (g *Pool) Begin() (_ *Epoch, resident int64) {
	resident = residentOf(g.tree.PIDs())
	return &Epoch{pool: g, resident: resident, claim: g.claimMemory(resident)}, resident
}

// Start decides whether the epoch has room for copies, and which processes can be forked; lean avoids
// copies in any case. Call Process, Forked, Object, done and Wait. The copying outlives ctx, but keeps its values.
//
// Expected errors: *tree.Refusal, if not even the buffers for writing an image have room.
func (s *Epoch) Start(ctx context.Context, lean bool, times timing.Parts) (done func() error, err error) {
	g := s.pool
	release, err := g.reserve(s)
	if err != nil {
		return nil, err
	}
	done = func() error {
		release()
		return g.resumeReapers(ctx)
	}
	s.lean = g.Options.Backing != backingDisk && (lean || !g.copiesFit())
	if s.lean && g.Options.ImagesInMemory {
		g.DropSpares()
	}
	begin := time.Now()
	if err := g.suspendReapers(ctx); err != nil {
		return nil, errors.Join(err, done())
	}
	times["reapers"] = timing.MS(time.Since(begin))
	s.procs, s.resumed = nil, newSignal()
	for _, q := range g.tree.List() {
		s.procs = append(s.procs, &Copy{pool: g, of: g.space(q)})
	}
	copying, cancel := context.WithCancel(context.WithoutCancel(ctx))
	s.cancel = cancel
	s.copies, s.copyCtx = errgroup.WithContext(copying)
	g.fixLimit(true)
	s.room, s.spare = s.forkRoom(lean), g.room
	if g.Options.Budget == 0 { // one look at the machine serves all
		s.spare = sync.OnceValue(g.room)
	}
	return done, nil
}

// Wait waits for the copies of the stall. It returns the bytes that the epoch keeps, how many of them are
// copied, and a line on the backings.
func (s *Epoch) Wait() (kept, copied int64, backing string, err error) {
	if err := s.WaitCopies(); err != nil {
		return 0, 0, "", err
	}
	s.learn()
	for _, c := range s.contents() {
		kept, copied = kept+c.Bytes(), copied+c.copied
	}
	return kept, copied, summary(s.procs), nil
}

// WaitCopies waits for the memory copies, once. A complete copy shortens the next stall even if its epoch fails.
func (s *Epoch) WaitCopies() error {
	if s.copies == nil {
		return nil
	}
	err := s.copies.Wait()
	s.copies = nil
	s.pool.fixLimit(false)
	s.cancel()
	if err != nil {
		return fmt.Errorf("copy memory: %w", err)
	}
	return nil
}

// Writers returns how many of the epoch's page files are written at a time: one for each core, so that all ranks are
// held up together, and more that wait for the disk. Memory that is read in place takes buffers, which must have room.
func (s *Epoch) Writers() int {
	const syncing = 4
	n := runtime.GOMAXPROCS(0) + syncing
	if len(s.sources()) == 0 {
		return n
	}
	return max(leastWriters, min(n, int(s.pool.available()/8/(sourceBuffers*sourceBytes))))
}

// Hold records that the processes must stay frozen until the image is written, and why.
func (s *Epoch) Hold(reason string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.standing == "" {
		s.standing = reason
	}
}

// Held returns why the processes must stay frozen; "" when they need not.
func (s *Epoch) Held() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.standing
}

// contents returns the memory of all processes and objects.
func (s *Epoch) contents() []*Copy { return slices.Concat(s.procs, s.objects) }

// sources returns the memory that is read in place.
func (s *Epoch) sources() (out []*source) {
	for _, c := range s.contents() {
		if src, ok := c.pages.(*source); ok {
			out = append(out, src)
		}
	}
	return out
}

// LetGo stops reading from processes that are about to resume and, if all is set, from forked copies too.
func (s *Epoch) LetGo(all bool) {
	if s.resumed != nil {
		s.resumed.send()
	}
	if s.copies != nil { // of a checkpoint that failed
		s.cancel()
		_ = s.WaitCopies() // what is dropped need not be whole
	}
	for _, src := range s.sources() {
		if all || src.held {
			src.free()
		}
	}
}

// EndWrite withdraws the epoch's claim. It reports whether the image will stand in for memory, or may
// have to before a brake ends.
func (s *Epoch) EndWrite() (needsImage bool) {
	s.claim.release()
	return s.pool.Options.Backing == backingDisk || s.lean || len(s.sources()) > 0
}

// Wipe frees the copies at once, after cancelling their readers, who find zeroes. It does nothing and returns
// false if no process was copied, or if the epoch is lean: its retry would need as much memory.
func (s *Epoch) Wipe(cancelReaders func()) bool {
	if s.lean || !slices.ContainsFunc(s.procs, func(c *Copy) bool { return c.inRAM() != nil }) {
		return false
	}
	cancelReaders()
	s.endForks()
	for _, c := range s.contents() {
		if m := c.inRAM(); m != nil {
			s.pool.wipe(m.buf)
		}
	}
	s.pool.DropSpares()
	return true
}

// Release ends all copying and kills the forks. free gives the buffers to the next epoch: call it
// when they are no longer read.
func (s *Epoch) Release() (free func()) {
	s.LetGo(true)
	s.endForks()
	s.claim.release()
	return func() {
		for _, c := range s.contents() {
			if m := c.inRAM(); m != nil && m.scan != 0 {
				s.pool.giveCopy(m)
			} else if m != nil {
				s.pool.giveBuffer(m.buf)
			}
		}
	}
}

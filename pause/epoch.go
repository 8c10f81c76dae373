package pause

import (
	"context"
	"errors"
	"fmt"
	"sync"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/pause/internal/memory"
	"github.com/lampause/lampause/pause/internal/rollback"
	"github.com/lampause/lampause/pause/internal/snapshot"
	"github.com/lampause/lampause/process/socket"
)

// keptEpoch is the tentative or the committed epoch of a Pod, whose mutex guards the first fields.
type keptEpoch struct {
	*snapshot.Snapshot
	epoch   job.Epoch
	whole   bool                      // everything was captured, and is kept
	damaged bool                      // see Pod.DistrustImage
	still   bool                      // see FreezeStill
	stopped bool                      // between StopStill and Rejoin
	reader  *image.Reader             // of the image, once it is written
	writes  []context.CancelCauseFunc // end the Writes
	loaded  rollback.Loaded           // between Load and Rollback

	mu      sync.Mutex // guards the fields below
	users   int        // Writes under way
	dropped func()     // frees the memory when the last user ends
}

// release gives the buffers to the next snapshot, at once or when a Write that
// still reads them ends. s may be nil.
func (s *keptEpoch) release() {
	if s == nil {
		return
	}
	buffers := s.Memory.Release()
	free := func() {
		buffers()
		s.Scratch.Close()
		closeImage(s.reader)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.users > 0 {
		s.dropped = free
		return
	}
	free()
}

// use keeps the memory until the returned function is called.
func (s *keptEpoch) use() func() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.users++
	return func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.users--
		if s.users == 0 && s.dropped != nil {
			s.dropped()
			s.dropped = nil
		}
	}
}

// used reports whether a Write is reading the memory, or may read the image.
func (s *keptEpoch) used() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.users > 0
}

// unbuffer frees the buffers of an epoch that is written, for the pool's spares. s may be nil.
func (s *keptEpoch) unbuffer() {
	if s != nil && !s.used() {
		s.Memory.Unbuffer()
	}
}

// closeImage closes r, which may be nil.
func closeImage(r *image.Reader) {
	if r != nil {
		_ = r.Close() // read only
	}
}

// dropTentative forgets the tentative epoch.
func (p *Pod) dropTentative() {
	p.tentative.release()
	p.tentative = nil
	p.state.Tentative, p.state.Written = 0, false
}

// commit makes the tentative epoch the committed epoch.
func (p *Pod) commit() {
	if p.tentative == nil {
		return
	}
	p.committed.release()
	p.thrift.committed()
	p.cfg.Scratch.Commit(p.tentative.Scratch)
	p.committed, p.tentative = p.tentative, nil
	p.state.Committed, p.state.Tentative, p.state.Written = p.committed.epoch, 0, false
}

// adopt takes over a pod that was rebuilt from an image.
func (p *Pod) adopt(ctx context.Context, a args) error {
	rec := a.record
	if rec == nil && p.cfg.Streams != nil {
		rec = socket.FromDescriptions(a.reader.Manifest().Descriptions)
	}
	snap, err := snapshot.Adopt(p.tree, a.reader, rec, a.record != nil)
	if err == nil {
		snap.Scratch, err = p.cfg.Scratch.Adopt(ctx, snap.Root(), a.reader, a.record != nil)
	}
	if err != nil {
		return err
	}
	p.committed.release()
	p.committed = &keptEpoch{Snapshot: snap, epoch: a.reader.Manifest().Epoch, whole: true, reader: a.reader}
	return nil
}

// VerifyAdopted checks all of the image that p has adopted. Where there is room it keeps the memory of the processes,
// so that a rollback need not read it again.
//
// Expected errors: ErrUnknownEpoch; those of image.Reader.Verify.
func VerifyAdopted(ctx context.Context, p *Pod) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	snap := p.committed
	if snap == nil || snap.reader == nil {
		return ErrUnknownEpoch
	}
	var copies []*memory.Copy
	for _, c := range snap.Procs {
		copies = append(copies, c.Pages)
	}
	snap.reader.ReadOnce()
	switch err := p.pool.Load(ctx, snap.Memory, copies); {
	case errors.Is(err, memory.ErrBudget):
		return snap.reader.Verify(ctx, image.Workers())
	case err != nil:
		return fmt.Errorf("image %s: %w", snap.reader.Dir(), err)
	}
	return snap.reader.VerifyRest(ctx, image.Workers())
}

// DistrustImage makes the next image share no memory with that of the committed epoch, which may be damaged.
func (p *Pod) DistrustImage() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.cfg.Scratch.Commit(nil)
	if p.committed != nil {
		p.committed.damaged = true
	}
}

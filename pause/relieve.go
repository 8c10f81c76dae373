package pause

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/pause/internal/memory"
)

// Relieve frees copies of memory when memory is short, so that the ranks can use it. A rollback then
// reads the image of its epoch in dir, and the next checkpoint copies more. If that is not enough, an
// epoch that is not written yet is given up: its Write fails with a *Refusal that can be retried.
// Between Stop and Rollback, the memory that the ranks will get back counts as taken.
//
// It returns when to call it again, also after an error: the less memory is left, the sooner. Call it
// after Resume and after Stop as well.
//
// No step of the pod waits for its disk meanwhile. Relieve itself waits until an image has been opening
// for patience, and then frees what it can without it; a later call takes the image up.
//
// Expected errors: those of image.JobDir.Open; context.DeadlineExceeded. The copy of that epoch stays.
func (p *Pod) Relieve(dir *image.JobDir, patience time.Duration) (again time.Duration, err error) {
	p.mu.Lock()
	crowds, again := p.crowds()
	if crowds {
		p.pool.DropSpares()
		crowds, again = p.crowds()
	}
	var pending []*opening
	if crowds {
		pending = p.openImages(dir)
	}
	p.mu.Unlock()
	if !crowds {
		return again, nil
	}
	for _, o := range pending {
		err = errors.Join(err, o.wait(patience))
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	again, failed := p.relieve()
	return again, errors.Join(err, failed)
}

// crowds reports whether copies have to be freed now, and when to look again. p.mu is held.
func (p *Pod) crowds() (_ bool, again time.Duration) {
	if p.state.Phase.Stalled() || p.state.Phase == Torn { // copies may be under way
		return false, memory.IdlePoll
	}
	return p.pool.Pressure(p.due())
}

// relieve frees copies in the order of what their loss costs. Written epochs whose image is not open
// keep theirs. p.mu is held.
func (p *Pod) relieve() (again time.Duration, err error) {
	for _, free := range []func() error{
		func() error { return nil }, // only the spares
		func() error { return p.toImage(p.committed) },
		func() error {
			if p.state.Written {
				return p.toImage(p.tentative)
			}
			p.giveWay()
			return nil
		},
	} {
		var crowds bool
		if crowds, again = p.crowds(); !crowds {
			break
		}
		err = errors.Join(err, free())
		p.pool.DropSpares()
	}
	return again, err
}

// opening is an attempt to open the image of an epoch.
type opening struct {
	began time.Time
	done  chan struct{} // closed when err is set
	err   error
}

// openImages starts to open the images of the written epochs, and returns the attempts under way: one
// for each epoch at most, however long the disk hangs. p.mu is held.
func (p *Pod) openImages(dir *image.JobDir) (pending []*opening) {
	for _, snap := range []*keptEpoch{p.committed, p.tentative} {
		if snap == nil || snap.reader != nil || snap == p.tentative && !p.state.Written {
			continue
		}
		if snap.opening == nil {
			snap.opening = &opening{began: time.Now(), done: make(chan struct{})}
			go p.openImage(snap, dir, snap.opening) // ends when the disk answers, which Close must not wait for
		}
		pending = append(pending, snap.opening)
	}
	return pending
}

// openImage carries out the attempt o, and gives the image to snap if the pod still keeps that.
func (p *Pod) openImage(snap *keptEpoch, dir *image.JobDir, o *opening) {
	defer close(o.done)
	r, err := p.open(dir, snap.epoch, p.cfg.Pod)
	p.mu.Lock()
	o.err, snap.opening = err, nil
	unused := p.giveImage(snap, r)
	p.mu.Unlock()
	closeImage(unused)
}

// giveImage makes r the image of snap. It returns r if snap is dropped or has one already. p.mu is held.
func (p *Pod) giveImage(snap *keptEpoch, r *image.Reader) (unused *image.Reader) {
	if snap.reader != nil || snap != p.committed && snap != p.tentative {
		return r
	}
	snap.reader = r
	return nil
}

// closeImage closes r, which may be nil.
func closeImage(r *image.Reader) {
	if r != nil {
		_ = r.Close() // read only
	}
}

// wait returns the result, unless the attempt takes longer than patience since it began.
func (o *opening) wait(patience time.Duration) error {
	select {
	case <-o.done:
		return o.err
	case <-time.After(patience - time.Since(o.began)):
		return fmt.Errorf("the image is not open after %s: %w", time.Since(o.began).Round(time.Millisecond), context.DeadlineExceeded)
	}
}

// due returns how much private memory stopped ranks will have after their rollback.
func (p *Pod) due() int64 {
	snap := p.committed
	if p.state.Phase != Stopped || snap == nil {
		return 0
	}
	var then int64
	for _, c := range snap.Procs {
		then += c.Pages.Bytes()
	}
	return then
}

// toImage frees the copy of an epoch whose image is open, unless a Write reads it. snap may be nil.
func (p *Pod) toImage(snap *keptEpoch) error {
	if snap == nil || snap.reader == nil || snap.used() {
		return nil
	}
	return snap.Settle(snap.reader, true)
}

// giveWay gives up the tentative epoch, which is not written yet, and frees its copy at once, even if
// a Write is waiting for a disk. A lean epoch stays: its retry would need as much memory, and its
// brake holds the ranks instead.
func (p *Pod) giveWay() {
	snap := p.tentative
	cancelWrites := func() { // before the copy is wiped: see store
		for _, cancel := range snap.writes {
			cancel(gaveWay())
		}
	}
	if snap == nil || !snap.Memory.Wipe(cancelWrites) {
		return
	}
	snap.release()
	p.tentative = nil
	if err := p.endLinger(context.Background()); err != nil { // Abandon may have to wait for the disk
		p.cfg.Log.Warn().Err(err).Msg("ranks not let go")
	}
	p.thrift.gaveWay(snap.epoch)
	p.cfg.Log.Info().Uint64("epoch", uint64(snap.epoch)).Msg("the checkpoint is given up, as the ranks need the memory of its copy")
}

// gaveWay is the error of a Write whose epoch was given up for lack of memory.
func gaveWay() error {
	return &Refusal{Retry: true, Obstacles: []string{"the ranks needed the memory of their copy before it was written; the next try keeps no copy"}}
}

// thrift decides how many epochs are lean after one was given up: twice as many each time, so that a
// program that grows again and again loses few checkpoints.
type thrift struct {
	last  job.Epoch // the latest that was given up
	spell int       // how many lean epochs followed it
	left  int       // how many of them are still to be committed
}

// longestSpell is the most lean epochs that follow one that was given up.
const longestSpell = 16

func (t *thrift) gaveWay(e job.Epoch) {
	t.last, t.spell = e, min(max(1, 2*t.spell), longestSpell)
	t.left = t.spell
}

func (t *thrift) committed() { t.left = max(0, t.left-1) }

package pause

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/api/podapi"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/pause/internal/inputs"
	"github.com/lampause/lampause/pause/internal/memory"
	"github.com/lampause/lampause/process/scratch"
)

// write stores the tentative epoch while the ranks run. The mutex is not held meanwhile: a reference
// count keeps the memory alive.
func (p *Pod) write(ctx context.Context, epoch job.Epoch, x Extra, dir *image.JobDir, o image.Options) (*job.Written, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	snap, done, again, err := p.beginWrite(epoch, cancel)
	if err != nil || again != nil {
		return again, err
	}
	context.AfterFunc(ctx, func() { p.stopWaiting(snap, true) }) // store may hang with the disk
	written, err := p.store(ctx, snap, x, dir, o)
	snap.Memory.EndWrite()
	var r *image.Reader
	if err == nil {
		r, err = p.open(dir, epoch, p.cfg.Pod)
	}
	defer func() { closeImage(r) }() // after the unlock
	done()
	p.mu.Lock()
	defer p.mu.Unlock()
	switch {
	case epoch == p.thrift.last:
		err = gaveWay()
	case err == nil && p.tentative != snap:
		return nil, fmt.Errorf("pause: write: epoch %d was given up: %w", epoch, ErrUnknownEpoch)
	case err == nil && snap.reader == nil:
		snap.reader, r = r, nil
		err = snap.Settle(snap.reader)
	}
	if p.tentative == snap { // its processes may have been read only now
		err = p.blameDeath(err)
	}
	if err != nil {
		return nil, fmt.Errorf("pause: write epoch %d: %w", epoch, err)
	}
	p.state.Written = true
	p.written = &written
	if err := p.endLinger(ctx); err != nil { // Resume came after this Write had begun
		return nil, fmt.Errorf("pause: write epoch %d: resume the ranks: %w", epoch, err)
	}
	return &written, nil
}

// store writes what the committed image does not have. Ranks that linger resume once their memory is read.
func (p *Pod) store(ctx context.Context, snap *keptEpoch, x Extra, dir *image.JobDir, o image.Options) (job.Written, error) {
	id := p.cfg.imageOf(snap.epoch)
	if snap.Memory.Held() != "" && !o.Replicated { // the processes wait for the disk
		o.ReadBack = nil
	}
	var base job.Epoch
	var resume func() error
	p.mu.Lock()
	if before := p.committed; before != nil && !before.damaged && (snap.Shares() || p.cfg.KeepInputs) { // their copies are shared even if no memory is
		base = before.epoch
	}
	if before := p.committed; before != nil && snap.Shares() {
		defer before.use()() // unchanged pages may have to be read from its image
	}
	if p.lingers() && !snap.still {
		resume = func() error { return p.resumeRead(ctx, snap) }
	}
	p.mu.Unlock()
	if base = cmp.Or(base, snap.Scratch.Base()); base == 0 && p.cfg.ReuseInputs && o.Compression == image.CompressNone {
		base = inputs.EpochWithCopies(ctx, dir, id)
	}
	written, err := snap.Store(ctx, p.files, resume, func(m *image.Manifest) (*image.Writer, func() error, error) {
		m.Node, m.Stdio, m.PMI, m.CPUs = p.cfg.Node, x.Stdio, x.PMI, x.CPUs
		return p.beginImage(dir, id, o, base)
	})
	if errors.Is(err, memory.ErrBase) {
		p.DistrustImage()
	}
	if errors.Is(err, scratch.ErrChanged) || errors.Is(err, memory.ErrBase) {
		err = &Refusal{Retry: true, Obstacles: []string{err.Error()}}
	}
	if errors.Is(err, unix.ENOSPC) || errors.Is(err, unix.EDQUOT) {
		p.files.Tighten()
	}
	if snap.Record != nil {
		written.Outside = snap.Record.Outside
	}
	written.Stay.Notes = append(snap.ResetSockets(), snap.Memory.WarnOfLimit()...)
	return written, err
}

// beginWrite checks that the epoch can be written, and keeps its memory until done is called; again is
// the earlier result if the epoch is already written. cancel is called if the epoch has to give way.
func (p *Pod) beginWrite(epoch job.Epoch, cancel context.CancelCauseFunc) (_ *keptEpoch, done func(), again *job.Written, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	_, acts, err := step(p.state, Event{podapi.OpWrite, epoch})
	if err != nil {
		return nil, nil, nil, fmt.Errorf("pause: %w", err)
	}
	if len(acts) == 0 {
		return nil, nil, p.written, nil
	}
	if epoch == p.thrift.last {
		return nil, nil, nil, fmt.Errorf("pause: write epoch %d: %w", epoch, gaveWay())
	}
	if p.tentative == nil || !p.tentative.whole {
		return nil, nil, nil, fmt.Errorf("pause: write: epoch %d is not whole: %w", epoch, ErrOrder)
	}
	if p.state.Phase == Captured {
		if p.tentative.Record != nil && p.tentative.Record.Open() {
			return nil, nil, nil, fmt.Errorf("pause: write epoch %d: connections lack the marks that Resume brings: %w", epoch, ErrOrder)
		}
		if err := p.tentative.Pair(nil); err != nil {
			return nil, nil, nil, fmt.Errorf("pause: write epoch %d: %w", epoch, err)
		}
	}
	p.tentative.writes = append(p.tentative.writes, cancel)
	return p.tentative, p.tentative.use(), nil, nil
}

// beginImage starts the image, based on the committed epoch's image if that is available here. Call release
// once the image is written.
func (p *Pod) beginImage(dir *image.JobDir, id image.Identity, o image.Options, base job.Epoch) (w *image.Writer, release func() error, err error) {
	release = func() error { return nil }
	if w, err = p.create(dir, id, o); err != nil || base == 0 {
		return w, release, err
	}
	r, rerr := dir.Open(base, id.Pod)
	if rerr != nil {
		return w, release, nil //nolint:nilerr // gone, or damaged: all is written
	}
	if err := w.Base(r); err != nil {
		return nil, release, errors.Join(err, r.Close(), w.Abort())
	}
	return w, r.Close, nil
}

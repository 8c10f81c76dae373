package pause

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/podapi"
	"github.com/lampause/lampause/internal/proc"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/pause/internal/inputs"
)

// write stores the tentative epoch while the ranks run. The mutex is not held meanwhile: a reference
// count keeps the memory alive.
func (p *Pod) write(ctx context.Context, epoch job.Epoch, x Extra, dir *image.JobDir, o image.Options) (*job.Written, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	snap, done, again, err := p.beginWrite(ctx, epoch, cancel)
	if err != nil || again != nil {
		return again, err
	}
	context.AfterFunc(ctx, func() { p.stopWaiting(snap, true) }) // store may hang with the disk
	written, err := p.store(ctx, snap, x, dir, o)
	var r *image.Reader
	if needsImage := snap.mem.EndWrite(); needsImage && err == nil {
		r, err = p.open(dir, epoch, p.cfg.Pod)
	}
	defer func() { closeImage(r) }() // after the unlock
	done()
	p.mu.Lock()
	defer p.mu.Unlock()
	switch {
	case epoch == p.thrift.last:
		err = gaveWay()
	case err == nil && p.state.Tentative != epoch:
		return nil, fmt.Errorf("pause: write: epoch %d was given up: %w", epoch, ErrUnknownEpoch)
	case r != nil:
		r = p.giveImage(snap, r)
		err = snap.settle(p.cfg.Backing == BackingDisk)
	}
	if err != nil {
		return nil, fmt.Errorf("pause: write epoch %d: %w", epoch, err)
	}
	p.state.Written = true
	p.written = &written
	if snap.brake != nil || p.lingers() {
		if _, err := p.relieve(); err != nil { // before the ranks go on
			p.cfg.Log.Warn().Err(err).Msg("copies of memory are kept although it is short")
		}
		snap.brake.release()
		snap.brake = nil
	}
	if err := p.endLinger(ctx); err != nil {
		return nil, fmt.Errorf("pause: write epoch %d: resume the ranks: %w", epoch, err)
	}
	return &written, nil
}

// store completes the copy of an epoch, and writes what the committed image does not have.
func (p *Pod) store(ctx context.Context, snap *snapshot, x Extra, dir *image.JobDir, o image.Options) (job.Written, error) {
	id := image.Identity{Job: p.cfg.Job, Pod: p.cfg.Pod, Epoch: snap.epoch, Incarnation: p.cfg.Incarnation}
	if err := snap.mem.Finish(ctx); err != nil {
		return job.Written{}, err
	}
	inc := p.increment(snap)
	p.compareObjects(snap, &inc)
	if inc.base == 0 && p.cfg.ReuseInputs && o.Compression == image.CompressNone {
		inc.base = inputs.EpochWithCopies(ctx, dir, id)
	}
	written, err := snap.store(ctx, p.cfg, x, p.files, inc, func() (*image.Writer, func() error, error) { return inc.begin(p.create, dir, id, o) })
	if errors.Is(err, unix.ENOSPC) || errors.Is(err, unix.EDQUOT) {
		p.files.Tighten()
	}
	if snap.record != nil {
		written.Outside = snap.record.Outside
	}
	return written, err
}

// beginWrite checks that the epoch can be written, and keeps its memory until done is called; again is
// the earlier result if the epoch is already written. cancel is called if the epoch has to give way.
func (p *Pod) beginWrite(ctx context.Context, epoch job.Epoch, cancel context.CancelCauseFunc) (_ *snapshot, done func(), again *job.Written, err error) {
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
		if p.tentative.record != nil && p.tentative.record.Open() {
			return nil, nil, nil, fmt.Errorf("pause: write epoch %d: connections lack the marks that Resume brings: %w", epoch, ErrOrder)
		}
		if err := p.tentative.pair(nil); err != nil {
			return nil, nil, nil, fmt.Errorf("pause: write epoch %d: %w", epoch, err)
		}
		p.tentative.mem.CopyLater(ctx)
	}
	p.tentative.writes = append(p.tentative.writes, cancel)
	return p.tentative, p.tentative.use(), nil, nil
}

// store writes the page files of all processes in parallel, then the manifest.
func (s *snapshot) store(ctx context.Context, cfg Config, x Extra, files *inputs.Cache, inc increment, open func() (*image.Writer, func() error, error)) (_ job.Written, err error) {
	m, err := s.manifest(cfg, x, files)
	if err != nil {
		return job.Written{}, err
	}
	w, release, err := open()
	if err != nil {
		return job.Written{}, err
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, w.Abort())
		}
		err = errors.Join(err, release())
	}()
	if err := w.Reserve(inc.bytes(s)); err != nil {
		return job.Written{}, err
	}
	eg, ectx := errgroup.WithContext(ctx)
	eg.SetLimit(2) // the ranks need the cores
	eg.Go(func() error { return files.Record(ectx, s.tree(), m, w) })
	for _, c := range s.procs {
		eg.Go(func() error {
			return c.pages.Store(ectx, inc.same[c.pid], func() (*image.PageWriter, error) { return w.Process(c.image.PID) })
		})
	}
	for i, o := range s.objects {
		same := inc.objects[i+1]
		if exe := s.executable(i + 1); exe != nil && w.BaseExecutes(i+1, exe) {
			same = o.pages.Ranges()
		}
		eg.Go(func() error {
			return o.pages.Store(ectx, same, func() (*image.PageWriter, error) { return w.Object(i + 1) })
		})
	}
	if err := cmp.Or(eg.Wait(), s.undisturbed()); err != nil {
		return job.Written{}, err
	}
	s.mu.Lock()
	s.inputs = m.Inputs
	s.mu.Unlock()
	return w.Commit(ctx, m) // it fails if ctx has ended, so a copy that giveWay wiped never becomes an image
}

// tree returns the file tree of the snapshot's processes, which may be running; ours if all have ended.
func (s *snapshot) tree() string {
	for _, c := range s.procs {
		if root := proc.Root(c.pid); unix.Access(root, unix.F_OK) == nil {
			return root
		}
	}
	return ""
}

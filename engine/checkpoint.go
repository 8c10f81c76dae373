package engine

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/lampause/lampause/engine/trial"
	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/api/podapi"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal/witness"
	"github.com/lampause/lampause/pause"
	"github.com/lampause/lampause/process/socket"
)

// Mode says what the processes do once a checkpoint has captured them.
type Mode int

const (
	// Continue lets them run on while the image is written.
	Continue Mode = iota
	// Hold keeps them frozen, so that they do nothing that the image lacks. No Resume precedes Write. After Commit the
	// caller kills them, or calls Suspend.
	Hold
	// Move keeps them frozen until the recovery of a live migration. The image is hollow.
	Move
)

// attempt is a checkpoint, from its Freeze on.
type attempt struct {
	epoch job.Epoch
	mode  Mode
	stay  job.Stay // files that a return to the epoch leaves unchanged; set by CaptureSend
	late  bool     // Write resumes the processes; set by CaptureRecv
}

var errUnasked = fmt.Errorf("a program wants to be asked before: %w", podapi.ErrRetry)

// Prepare has the callbacks prepare for a checkpoint, while all processes still run. They stay prepared until Resume
// or Abandon.
//
// Expected errors: *callbacks.Refusal.
func (s *Session) Prepare(ctx context.Context) error { return s.cfg.Callbacks.Prepare(ctx) }

// Freeze stops the processes for the checkpoint of an epoch. After an error they run on.
//
// Expected errors: *pause.Refusal; podapi.ErrRetry if a program has begun to take part since Prepare.
func (s *Session) Freeze(ctx context.Context, e job.Epoch, mode Mode) (*pause.Report, error) {
	s.taking.Store(&attempt{epoch: e, mode: mode})
	if s.cfg.Callbacks.Unasked() {
		s.cfg.Callbacks.Continue()
		return nil, errUnasked
	}
	if err := s.FindRanks(); err != nil {
		return nil, err
	}
	freeze := s.Pod.Freeze
	switch mode {
	case Hold:
		freeze = s.Pod.FreezeHeld
	case Move:
		freeze = s.Pod.FreezeStill
	case Continue:
	}
	r, err := freeze(ctx, e)
	if s.cfg.Callbacks.Unasked() { // its callback may also remove the obstacle that err names
		return nil, errors.Join(errUnasked, s.Abandon(context.WithoutCancel(ctx), e))
	}
	return r, err
}

// CaptureSend preserves the files, captures all but receive queues, and starts to copy memory. Every pod of the job
// is frozen. The job returns to no epoch before oldest, 0 if that is not known.
func (s *Session) CaptureSend(ctx context.Context, oldest job.Epoch) (*pause.Report, error) {
	a := s.taking.Load()
	writers, err := s.listWriters()
	if err == nil {
		err = s.cfg.Journal.StopWrites(ctx, s.frozenPod(), writers)
	}
	if err != nil {
		return nil, err
	}
	begun := make(chan error, 1)
	go func() {
		var err error
		a.stay, err = s.cfg.Journal.Begin(ctx, a.epoch, oldest, writers)
		begun <- err
	}()
	r, err := s.Pod.CaptureSend(ctx, a.epoch)
	return r, errors.Join(err, <-begun)
}

// listWriters lists the files that the frozen processes have open for writing, if they have a journal.
func (s *Session) listWriters() ([]witness.Writer, error) {
	if len(s.cfg.Files.Dirs) == 0 {
		return nil, nil
	}
	open, err := s.Pod.Writers()
	writers := make([]witness.Writer, len(open))
	for i, w := range open {
		writers[i] = witness.Writer(w)
	}
	return writers, err
}

// CaptureRecv captures receive queues, and waits for the copy of memory. Every pod has returned from CaptureSend.
func (s *Session) CaptureRecv(ctx context.Context) (*pause.Report, error) {
	a := s.taking.Load()
	r, err := s.Pod.CaptureRecv(ctx, a.epoch)
	a.late = err == nil && r.Held && !s.cfg.Unattended && a.mode == Continue
	return r, err
}

// Resume lets the processes go on, at once or, with Report.Held, when Write has read the memory of which there is no
// copy. peers are the marks of the other ends of their connections.
//
// Expected errors: those of pause.Pod.Resume.
func (s *Session) Resume(ctx context.Context, peers []socket.Mark) (r *pause.Report, err error) {
	a := s.taking.Load()
	defer s.relief.lookNow()
	s.stood.Store(0)
	if a.late {
		return &pause.Report{Held: true}, nil
	}
	if r, err = s.Pod.Resume(ctx, a.epoch, peers); err != nil {
		return r, err
	}
	if r.Held || a.mode == Move {
		s.cfg.Callbacks.ContinueLater()
	} else {
		s.cfg.Callbacks.Continue()
	}
	return r, nil
}

// Stood returns how long the processes have waited for their image since Resume.
func (s *Session) Stood() time.Duration { return time.Duration(s.stood.Load()) }

// Image describes the image of a checkpoint.
type Image struct {
	Dir     *image.JobDir
	Options image.Options // Write sets Modest, Memory and ReadBack
	Extra   pause.Extra
	// Urgent leaves out the reading of the new pages, for a checkpoint that races the end of its batch job.
	Urgent bool
	// Accept runs the caller's own checks of a restart.
	Accept func(*image.Reader) error
	// Trial, unless nil, has the image restored on trial. Write sets its Image.
	Trial *trial.Request
}

// Written is an image that can be restored. Its Stay includes what the journal leaves out.
type Written struct {
	job.Written
	Took  time.Duration // to write it, without the checks
	Tried bool          // the trial restore has succeeded
}

// Write stores the image of the checkpoint, and refuses it if a restart would. A refused image is returned with the
// error, for the caller to remove.
//
// Expected errors: *pause.Refusal; those of image.Writer and trial.Run; ctx's.
func (s *Session) Write(ctx context.Context, img Image) (*Written, error) {
	a, begin := s.taking.Load(), time.Now()
	w, err := s.store(ctx, a, &img)
	if err != nil {
		return nil, err
	}
	out := &Written{Written: *w, Took: time.Since(begin)}
	out.Stay = job.Stay{Outside: a.stay.Outside, Notes: slices.Concat(a.stay.Notes, w.Stay.Notes, s.cfg.Pod.Scratch.Warnings())}
	if err := s.checker.check(ctx, candidate{&img, s.Pod, a.epoch, s.cfg.Pod.Pod}); err != nil || img.Trial == nil {
		return out, err
	}
	img.Trial.Image = w.Dir
	err = trial.Run(ctx, *img.Trial)
	s.cfg.Pod.Log.Info().Err(err).Uint64("epoch", uint64(a.epoch)).Msg("trial restore")
	if out.Tried = err == nil; errors.Is(err, trial.ErrSkipped) {
		out.Stay.Notes, err = append(out.Stay.Notes, err.Error()), nil
	}
	return out, err
}

// store writes the image, and resumes processes that have waited for that.
func (s *Session) store(ctx context.Context, a *attempt, img *Image) (*job.Written, error) {
	o, write, begin := img.Options, s.Pod.Write, time.Now()
	o.Modest, o.Memory = true, pause.Memory
	if !img.Urgent {
		o.ReadBack = &s.checker.readBack
	}
	if a.mode == Move {
		write, o.Replicated = s.Pod.WriteStill, false
	}
	w, err := write(ctx, a.epoch, img.Dir, o, img.Extra)
	if err == nil && a.late {
		_, err = s.Pod.Resume(ctx, a.epoch, nil)
		s.cfg.Callbacks.Continue()
		s.stood.Store(int64(time.Since(begin)))
	}
	return w, err
}

// Commit makes an epoch that was written the one to return to.
func (s *Session) Commit(ctx context.Context, e job.Epoch) error { return s.Pod.Commit(ctx, e) }

// Suspend ends a checkpoint of mode Hold, and leaves the processes stopped as by SIGSTOP.
func (s *Session) Suspend(ctx context.Context) error {
	s.cfg.Callbacks.Detach()
	_, err := s.Pod.ResumeStopped(ctx, s.taking.Load().epoch, nil)
	return err
}

// Undo gives up the checkpoint of an epoch, at any step. The processes go on, but callbacks that are prepared stay so,
// for another attempt.
func (s *Session) Undo(ctx context.Context, e job.Epoch) error {
	defer s.relief.lookNow()
	return s.Pod.Abandon(ctx, e)
}

// Abandon is Undo when no other attempt follows at once.
func (s *Session) Abandon(ctx context.Context, e job.Epoch) error {
	defer s.cfg.Callbacks.Continue()
	return s.Undo(ctx, e)
}

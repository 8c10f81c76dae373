package pod

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/api/podapi"
	"github.com/lampause/lampause/internal/base/meter"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/pod/files"
	"github.com/lampause/lampause/lamd/pod/launch"
	"github.com/lampause/lampause/lamd/pod/podengine"
	"github.com/lampause/lampause/lamd/pod/record"
	"github.com/lampause/lampause/lamd/pod/stdio"
	"github.com/lampause/lampause/pause"
	"github.com/lampause/lampause/process/ptrace"
	"github.com/lampause/lampause/process/socket"
)

// Do implements phase.Work: one op of the leader on engine, output, input
// and PMI together.
func (s *supervisor) Do(ctx context.Context, q podapi.PhaseRequest) (podapi.PhaseReply, error) {
	start := time.Now()
	ctx = s.board.Attach(ctx, meter.Subject{Epoch: q.Epoch})
	reply, err := s.dispatch(ctx, q)
	if reply.TimesMS == nil {
		reply.TimesMS = map[string]float64{}
	}
	reply.TimesMS["pod"] = float64(time.Since(start)) / float64(time.Millisecond)
	return reply, err
}

func (s *supervisor) dispatch(ctx context.Context, q podapi.PhaseRequest) (podapi.PhaseReply, error) {
	var r podapi.PhaseReply
	var err error
	switch q.Op {
	case podapi.OpPrepare:
		err = s.prepare(ctx)
	case podapi.OpFreeze:
		if r, err = s.freeze(ctx, q); err != nil {
			s.callbacks.Continue()
		}
	case podapi.OpCaptureSend:
		r, err = s.captureSend(ctx, q.Epoch, q.Oldest, q.Leaves)
	case podapi.OpCaptureRecv:
		r, err = s.pairer.captureRecv(ctx, s.engine, q)
	case podapi.OpPair:
		err = s.pairer.pairAll(ctx, q.Header, s.net.Book())
	case podapi.OpResume:
		r, err = s.resume(ctx, q)
	case podapi.OpWrite:
		r, err = s.write(ctx, q)
	case podapi.OpCommit:
		r, err = s.commit(ctx, q.Epoch, q.Oldest)
	case podapi.OpAbandon:
		err = s.GiveUp(ctx, q.Epoch)
	case podapi.OpStop:
		r, err = s.stop(ctx, q)
	case podapi.OpLoad:
		s.engine.Load(ctx, q.Epoch, s.procs.Launched)
	case podapi.OpInputs:
		if err = s.procs.Launched(ctx); err == nil {
			err = s.engine.CheckInputs(ctx, q.Epoch, q.OnConflict, s.procs.InitPID())
		}
	case podapi.OpFiles:
		if err = s.procs.Launched(ctx); err == nil { // the witness starts with pod-init
			r.Notes, err = s.files.RollBack(ctx, q.Epoch, q.Claim, q.OnConflict)
			r.Wrote = s.files.Wrote()
		}
	case podapi.OpRollback:
		r, err = s.rollback(ctx, q)
	case podapi.OpRestore:
		r, err = s.restore(ctx, q)
	case podapi.OpRelease:
		r, err = s.release(ctx, q.Epoch, q.Suspended)
	case podapi.OpSuspend:
		err = s.procs.Holds.Take(ctx, launch.ByUser)
	case podapi.OpContinue:
		s.procs.Holds.Drop(launch.ByUser)
		s.procs.Holds.Await(ctx)
	default:
		err = fmt.Errorf("unknown op %q", q.Op)
	}
	return r, err
}

// goOn resumes PMI and input, after the ranks have resumed.
func (s *supervisor) goOn() {
	s.pairer.current.Store(nil)
	s.mpi.Resume()
	s.stdio.Resume()
}

// standStill stops PMI and input after the ranks were frozen.
func (s *supervisor) standStill() {
	s.mpi.Pause()
	s.stdio.Pause()
}

// held returns why the ranks are stopped, or may be at any moment; nil when they run. No checkpoint
// begins while they are held.
//
// Expected errors: podapi.ErrRetry.
func (s *supervisor) held() error {
	switch {
	case s.procs.Holds.Any():
		return fmt.Errorf("the ranks are suspended: %w", podapi.ErrRetry)
	case !s.lease.Valid():
		return launch.ErrUnleased
	}
	return nil
}

// prepare asks the programs that take part. Stopped programs cannot answer, and are not blamed for it.
func (s *supervisor) prepare(ctx context.Context) error {
	if err := s.held(); err != nil {
		return err
	}
	err := s.session.Prepare(ctx)
	if err != nil {
		return cmp.Or(s.held(), err)
	}
	return nil
}

func (s *supervisor) freeze(ctx context.Context, q podapi.PhaseRequest) (podapi.PhaseReply, error) {
	heldSince := s.procs.Holds.Freezing()
	if err := s.held(); err != nil {
		return podapi.PhaseReply{}, err
	}
	switch {
	case len(s.procs.Exits()) > len(s.exits.All()):
		return podapi.PhaseReply{}, fmt.Errorf("a rank is ending: %w", podapi.ErrRetry)
	case s.kept.Load() == nil && s.procs.Starting():
		return podapi.PhaseReply{}, fmt.Errorf("the tasks are starting: %w", podapi.ErrRetry)
	}
	restless := s.procs.Calm()
	if restless != nil && s.kept.Load() != nil { // any first epoch is better than none
		return podapi.PhaseReply{}, fmt.Errorf("%w: %w", restless, podapi.ErrRetry)
	}
	s.frozen.Store(true)
	if err := s.shield.Raise(); err != nil {
		return podapi.PhaseReply{}, err
	}
	r, ends, err := s.engine.Freeze(ctx, q)
	if err != nil {
		return r, err
	}
	err = s.mpi.Started(ends)
	if err == nil && restless == nil {
		err = s.procs.Calm() // a process may have ended before it was frozen
	}
	if err == nil { // no process has died, so the peers may see these connections end
		err = errors.Join(s.net.Sockets().LetGoUnheld(), s.net.FlushDatagrams(ctx))
	}
	if err == nil && (heldSince(s.session.Frozen()) || !s.lease.Valid()) {
		err = errors.New("the ranks were suspended meanwhile")
	}
	if err != nil {
		return podapi.PhaseReply{}, errors.Join(fmt.Errorf("%w: %w", err, podapi.ErrRetry), s.engine.Abandon(context.WithoutCancel(ctx), q.Epoch))
	}
	s.standStill()
	return r, nil
}

// captureSend also captures the supervisor's own state while memory is being copied.
func (s *supervisor) captureSend(ctx context.Context, e, oldest job.Epoch, leaves bool) (podapi.PhaseReply, error) {
	r, err := s.engine.CaptureSend(ctx, oldest)
	if err != nil {
		return r, err
	}
	x, err := s.capture(e)
	if s.tentative = x; err == nil && leaves {
		r.Locks = len(s.engine.Locks()) > 0
		x.Awaited, err = pause.Awaited(s.engine.Locks())
	}
	return r, err
}

// resume ends the stall. A torn pod reports that in an event, which reaches every leader.
func (s *supervisor) resume(ctx context.Context, q podapi.PhaseRequest) (podapi.PhaseReply, error) {
	if q.Suspended {
		if err := s.procs.Holds.Take(ctx, launch.ByUser); err != nil {
			return podapi.PhaseReply{}, err
		}
	}
	r, err := s.pairer.resume(ctx, s.engine, q)
	switch {
	case err == nil && q.Live: // PMI and input stand, too
	case err == nil:
		s.goOn()
	case errors.Is(err, socket.ErrTorn):
		s.events.Add(podapi.Event{Kind: record.Torn, Text: socket.ErrTorn.Error()})
	}
	return r, err
}

func (s *supervisor) write(ctx context.Context, q podapi.PhaseRequest) (podapi.PhaseReply, error) {
	x, before := s.tentative, stdio.State{}
	if kept := s.kept.Load(); kept != nil {
		before = kept.State
	}
	if x == nil || x.Epoch != q.Epoch {
		return podapi.PhaseReply{}, fmt.Errorf("nothing is captured of epoch %d", q.Epoch)
	}
	x.Findings = s.listFindings(ctx)
	full := *x
	var err error
	if full.State, err = s.stdio.WithTails(x.State, before); err != nil {
		return podapi.PhaseReply{}, err
	}
	full.Files = s.files.Footprint()
	blob, err := full.encode()
	if err != nil {
		return podapi.PhaseReply{}, err
	}
	w, err := s.engine.Write(ctx, q, podengine.Contents{Extra: blob, Counts: full.Counts(), Accept: checkExtra, Trial: s.planTrial()})
	if err != nil {
		return podapi.PhaseReply{}, err
	}
	w = image.Brief(w)
	stood := float64(s.session.Stood()) / float64(time.Millisecond)
	return podapi.PhaseReply{Written: &w, Bytes: w.Size(), Copies: s.session.Pod.Copies(), StoodMS: stood}, nil
}

// commit makes e the epoch to return to. The log may still return to an earlier epoch, down to
// oldest, which this pod cannot know.
func (s *supervisor) commit(ctx context.Context, e, oldest job.Epoch) (r podapi.PhaseReply, err error) {
	if err := s.session.Commit(ctx, e); err != nil {
		return r, err
	}
	kept := s.tentative
	if kept == nil || kept.Epoch != e { // repeated
		return r, nil
	}
	s.kept.Store(kept)
	s.tentative = nil
	s.procs.Checkpointed()
	s.shield.Update()
	if err := s.stdio.Commit(kept.State); err != nil {
		s.log.Warn().Err(err).Msg("old input is kept")
	}
	s.files.Committed(ctx, oldest)
	return r, nil
}

// GiveUp implements phase.Work.
func (s *supervisor) GiveUp(ctx context.Context, e job.Epoch) error {
	err := s.engine.Abandon(ctx, e)
	s.tentative = nil
	s.stdio.Abandon()
	s.goOn()
	return err
}

// Renamed implements phase.Work. Until they are frozen, the ranks still run in the old incarnation, and may abort because
// of the lost node. So PMI pauses first, and the rollback discards their requests.
func (s *supervisor) Renamed(h podapi.Header) {
	s.mpi.Pause()
	s.header.Store(&h)
	s.events.SetIncarnation(h.Incarnation)
}

// stop freezes the ranks of a survivor. Those that a user has suspended are stopped again by the release.
func (s *supervisor) stop(ctx context.Context, q podapi.PhaseRequest) (podapi.PhaseReply, error) {
	if q.Live {
		return s.stopStill(ctx, q)
	}
	if !s.lease.Valid() {
		return podapi.PhaseReply{}, launch.ErrUnleased
	}
	var r podapi.PhaseReply
	err := s.procs.Holds.FreezeHeld(ctx, func() (_ []*ptrace.Frozen, err error) {
		if r, err = s.engine.Stop(ctx); err != nil {
			return nil, err
		}
		s.standStill()
		s.lifelines.Dismiss(q.Lost)
		return s.session.Frozen(), nil
	})
	if err != nil {
		return r, err
	}
	r.LostRanks = append(r.LostRanks, s.endedSince()...)
	r.BookSum = podapi.BookSum(s.net.Book(), q.Lost)
	return r, s.stopWrites(ctx)
}

// stopWrites returns when all that stopped ranks have written is on the file servers.
func (s *supervisor) stopWrites(ctx context.Context) error {
	if err := s.files.Flush(ctx); err != nil {
		return err
	}
	select {
	case <-s.files.Stopped(ctx, files.ByRecovery): // or the look would find the playback of this recovery
		return nil
	case <-ctx.Done():
		return fmt.Errorf("wait for the file server: %w: %w", ctx.Err(), podapi.ErrRetry)
	}
}

// endedSince lists the ranks that have ended since the newest epoch: there is
// no process to put back.
func (s *supervisor) endedSince() []job.Rank {
	kept := s.kept.Load()
	var out []job.Rank
	for _, x := range s.procs.Exits() {
		if kept == nil || !slices.ContainsFunc(kept.Exits, func(e job.Exit) bool { return e.Rank == x.Rank }) {
			out = append(out, x.Rank)
		}
	}
	return out
}

func (s *supervisor) rollback(ctx context.Context, q podapi.PhaseRequest) (podapi.PhaseReply, error) {
	if q.Live {
		return s.rejoin(ctx, q)
	}
	if s.tentative != nil && s.tentative.Epoch == q.Epoch { // committed by the log before this pod heard of it
		if _, err := s.commit(ctx, q.Epoch, 0); err != nil {
			return podapi.PhaseReply{}, err
		}
	}
	x := s.kept.Load()
	if x == nil || x.Epoch != q.Epoch {
		return podapi.PhaseReply{LostRanks: s.spec.Placement.Ranks}, fmt.Errorf("epoch %d is not in memory, so its image is read", q.Epoch)
	}
	if gone := s.endedSince(); len(gone) > 0 {
		// A pod is rebuilt as a whole: its processes share one pid namespace.
		return podapi.PhaseReply{LostRanks: s.spec.Placement.Ranks}, fmt.Errorf("ranks %v have ended since epoch %d", gone, q.Epoch)
	}
	followMoves(s, q.NewBook(s.net.Book()))
	if err := s.files.Refresh(ctx); err != nil {
		return podapi.PhaseReply{}, err
	}
	r, err := s.engine.Rollback(ctx, q)
	if err != nil {
		return r, err
	}
	r.Notes = append(r.Notes, x.Findings...)
	s.procs.PutBack(x.Exits)
	s.tentative = nil
	return r, s.putBack(x, q, false)
}

// restore rebuilds the ranks of an empty pod.
func (s *supervisor) restore(ctx context.Context, q podapi.PhaseRequest) (podapi.PhaseReply, error) {
	if err := s.procs.Launched(ctx); err != nil {
		return podapi.PhaseReply{}, fmt.Errorf("the pod has no link yet: %w", err)
	}
	followMoves(s, q.Book)
	if err := s.files.Refresh(ctx); err != nil {
		return podapi.PhaseReply{}, err
	}
	if q.Epoch == 0 { // the release starts the ranks
		return podapi.PhaseReply{}, s.stdio.StartAgain(q.Incarnation)
	}
	s.standStill()
	var x *extra
	var unbound string
	r, ranks, err := s.engine.Restore(ctx, q, func(blob []byte) (err error) {
		if x, err = decodeExtra(blob); err == nil {
			unbound = s.procs.Resettle(x.CPUs)
		}
		return err
	})
	if err != nil {
		return r, err
	}
	r.Notes = append(r.Notes, job.Notes(job.NoteAttribute, unbound)...)
	r.Notes = slices.Concat(r.Notes, s.files.Inherit(x.Files), x.Findings)
	for _, path := range x.Awaited {
		r.Notes = append(r.Notes, job.LockLost(path))
	}
	var rebuilt []launch.Rank
	for _, m := range ranks {
		if m.PID != 0 {
			rebuilt = append(rebuilt, launch.Rank{Rank: m.Rank, PID: m.PID, Inner: m.Inner})
		}
	}
	if err := s.procs.Adopt(rebuilt, x.Exits); err != nil {
		return r, err
	}
	if x.TakesPart {
		s.callbacks.Expect()
	}
	s.kept.Store(x)
	s.tentative = nil
	return r, s.putBack(x, q, true)
}

// release lets the ranks go on. Those of a suspended job are stopped from the first moment: a
// rebuilt pod does not know of the suspension yet, and a survivor's ranks were continued for the
// rollback.
func (s *supervisor) release(ctx context.Context, e job.Epoch, suspended bool) (podapi.PhaseReply, error) {
	if !s.lease.Valid() {
		return podapi.PhaseReply{}, launch.ErrUnleased
	}
	s.shield.Update()
	if suspended {
		s.procs.Holds.Note(launch.ByUser)
	}
	if e == 0 {
		return podapi.PhaseReply{}, s.startAgain(ctx)
	}
	over := s.procs.Exits()
	var r podapi.PhaseReply
	err := s.procs.Holds.Release(ctx, s.session.Frozen(), func(still bool) (err error) {
		if err := s.files.GoOn(files.ByRecovery); err != nil {
			return err
		}
		r, err = s.engine.Release(ctx, still)
		return err // the ranks stay frozen then, and the leader has the pod rebuilt
	})
	if err != nil {
		return r, err
	}
	s.procs.Recovered()
	// The recovery voided earlier reports of their end.
	for i := range over {
		s.events.Add(podapi.Event{Kind: record.Exit, Rank: over[i].Rank, Exit: &over[i]})
	}
	s.goOn()
	return r, nil
}

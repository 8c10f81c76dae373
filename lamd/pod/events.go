package pod

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"syscall"

	"github.com/lampause/lampause/engine/callbacks"
	"github.com/lampause/lampause/internal/api/control"
	"github.com/lampause/lampause/internal/api/podapi"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/pod/files"
	"github.com/lampause/lampause/lamd/pod/launch"
	"github.com/lampause/lampause/lamd/pod/lease"
	"github.com/lampause/lampause/lamd/pod/record"
)

// tellStarted reports that a rank was started.
func (s *supervisor) tellStarted(r job.Rank) {
	s.events.Add(podapi.Event{Kind: record.Started, Rank: r})
}

// tellEnd ends the output of an ended rank, records its exit and reports it.
func (s *supervisor) tellEnd(exit job.Exit) {
	if exit.Signal == int(syscall.SIGKILL) { // the pod is lost
		s.lifelines.Announce(context.Background())
	}
	if err := s.stdio.End(exit.Rank); err != nil {
		s.log.Error().Err(err).Msg("last output of a rank")
	}
	if err := s.exits.Add(exit); err != nil {
		s.log.Error().Err(err).Msg("exit is recorded in memory only")
	}
	if len(s.exits.All()) == len(s.spec.Placement.Ranks) { // the job may end with this exit
		if exit.Status() != 0 {
			_ = s.files.Check(context.Background()) // logged; the job does not end with 0 after this exit
		} else if s.files.CheckLast(context.Background(), launch.ErrGone) != nil {
			return // the pod is lost, and the pod that replaces it looks again
		}
	}
	if exit.Status() != 0 || len(s.exits.All()) == len(s.spec.Placement.Ranks) {
		s.warnUnusedFabric()
	}
	ev := podapi.Event{Kind: record.Exit, Rank: exit.Rank, Exit: &exit}
	if notes := s.listFindings(context.Background()); len(notes) > 0 {
		ev.Notes = &notes
	}
	s.events.Add(ev)
	s.mpi.Gone(exit.Rank)
}

// mpiEvents receives the MPI events of the ranks.
type mpiEvents struct{ s *supervisor }

// Ready implements mpi.Events.
func (e mpiEvents) Ready() { e.s.events.Add(podapi.Event{Kind: record.Ready}) }

// Final implements mpi.Events.
func (e mpiEvents) Final() {
	if err := e.s.shield.Finish(); err != nil {
		e.s.log.Warn().Err(err).Msg("shield not lowered for MPI_Finalize")
	}
}

// Abort implements mpi.Events.
func (e mpiEvents) Abort(r job.Rank, code int, text string) {
	e.s.log.Warn().Int("rank", int(r)).Int("code", code).Str("text", text).Msg("the job is aborted")
	e.s.events.Add(podapi.Event{Kind: record.Abort, Rank: r, Exit: &job.Exit{Rank: r, Code: code}, Text: text})
}

// Unserved implements mpi.Events.
func (e mpiEvents) Unserved(r job.Rank, text string) {
	e.s.log.Warn().Int("rank", int(r)).Str("text", text).Msg("MPI not served")
	e.s.events.Add(podapi.Event{Kind: record.Unserved, Rank: r, Text: text})
}

// keepLease carries out what the lease demands until ctx ends.
func (s *supervisor) keepLease(ctx context.Context) error {
	err := s.lease.Run(ctx, s.applyLease)
	if ctx.Err() == nil {
		s.log.Error().Err(err).Msg("the lease ends the pod")
	}
	return err
}

// errLeaseLost ends a supervisor whose lease was not renewed. The missing supervisor shows the
// current leader, and every later one, that the pod is gone.
var errLeaseLost = errors.New("the lease was not renewed")

// overdue is for the parts that are made before the keeper of the lease.
func (s *supervisor) overdue() bool { return s.lease.Overdue() }

// applyLease carries out one action. A failed freeze ends the pod, which must not compute without a
// lease. A pod whose ranks have all ended does not compute, and is kept: only it has their last
// output and exits, and the leases of ended jobs are not renewed.
func (s *supervisor) applyLease(ctx context.Context, a lease.Action) error {
	switch a {
	case lease.Freeze:
		if s.files.Playing() { // another pod will put the files back from the start; do not interfere
			return errors.Join(errLeaseLost, s.endPod())
		}
		s.log.Warn().Msg("lease ran out; ranks are stopped")
		err := s.procs.Holds.Take(ctx, launch.ByLease)
		s.events.Add(podapi.Event{Kind: record.LeaseFrozen})
		s.files.Stopped(ctx, files.ByLease)
		return err
	case lease.Thaw:
		s.log.Info().Msg("lease renewed; ranks go on")
		s.events.Add(podapi.Event{Kind: record.LeaseThawed})
		if err := s.files.GoOn(files.ByLease); err != nil {
			return err
		}
		s.procs.Holds.Drop(launch.ByLease)
	case lease.End:
		if s.procs.AllEnded() {
			return nil
		}
		return errors.Join(errLeaseLost, s.endPod())
	}
	return nil
}

// listenCallbacks makes the callbacks of the programs that take part in their checkpoints.
func (s *supervisor) listenCallbacks() error {
	tell := func(kind string) func(string) {
		return func(text string) {
			s.log.Warn().Str("kind", kind).Msg(text)
			s.events.Add(podapi.Event{Kind: kind, Text: text})
		}
	}
	s.callbacks = callbacks.New(callbacks.Config{Processes: s.owners, Waits: tell(record.Waits), Failed: tell(record.Objects), Log: s.log})
	return s.callbacks.Listen(callbacks.Listener{
		Suffix: s.suffix, Here: func() { s.events.Add(podapi.Event{Kind: record.TakesPart}) }, Asked: s.askCheckpoint,
	})
}

// askCheckpoint asks the leader for a checkpoint on behalf of a program. It returns when the
// checkpoint has been taken, or will not be.
func (s *supervisor) askCheckpoint(ctx context.Context) {
	sock := s.lamdSocket()
	c := control.NewClient(func() []string { return []string{sock} }, filepath.Dir(sock))
	done, err := c.Checkpoint(ctx, s.spec.Job)
	s.log.Info().AnErr("refusal", err).Uint64("epoch", uint64(done.Epoch)).Msg("a program asked for a checkpoint")
}

// owners names the rank of each process for the user, by its number in /proc.
func (s *supervisor) owners() (map[int]string, error) {
	whose := map[int]string{}
	for pid, r := range s.procs.Everybody() {
		whose[pid] = fmt.Sprintf("%s %d", s.spec.Spec.Member(), r)
		if len(s.spec.Spec.Hostnames) > 0 {
			whose[pid] = "node " + string(s.spec.Node)
		}
	}
	return whose, nil
}

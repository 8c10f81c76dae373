package carry

import (
	"cmp"
	"context"
	"errors"
	"regexp"
	"slices"
	"sync/atomic"
	"time"

	"github.com/lampause/lampause/batch/internal/host"
	"github.com/lampause/lampause/batch/internal/ledger"
	"github.com/lampause/lampause/batch/internal/machine"
	"github.com/lampause/lampause/engine/undo"
	"github.com/lampause/lampause/internal/base/cost"
	"github.com/lampause/lampause/internal/base/usertext"
	"github.com/lampause/lampause/internal/base/wait"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal"
)

// saver takes the checkpoints of a run, one at a time. The step's record belongs to a checkpoint under way.
type saver struct {
	*carrier
	done      chan saved // nil while none is under way
	cancel    context.CancelFunc
	suspended atomic.Bool            // as machine.State.Suspended
	losses    <-chan job.JournalLoss // nil without a journal
	orders    orderBook

	count    int       // that succeeded
	newest   job.Epoch // that the next run would resume from
	final    job.Epoch // the one that has ended the program; 0 for none
	oomKills int       // host.OOMKills at the newest one
	failure  string    // why the latest one failed, without numbers: they change
	notes    []string  // on files, already reported
}

// saved is the result of a checkpoint.
type saved struct {
	Saved
	last     bool
	oomKills int
	err      error
	standing time.Duration // from its start to Hooks.Standing
	parts    cost.Parts    // of its cost, unless it is OnNodes
}

// size is that of the checkpoint for people. A first one also stores the files of the program.
func (r *saved) size() int64 { return max(r.Bytes, r.New) }

// measure fills in the parts from the trace of the checkpoint. The stall is at its start, unless the program took
// time to prepare.
func (r *saved) measure(t cost.Trace) {
	r.parts = t.After(max(r.Stall, r.standing))
	r.parts.Stall, r.parts.Bytes = r.Stall, r.New
}

// begin starts a checkpoint. The guard's copies follow it, for up to copyTime.
func (s *saver) begin(ctx context.Context, last bool, copyTime time.Duration) {
	s.repair(ctx)
	s.orders.serve()
	ctx, cancel := context.WithCancel(ctx)
	done := make(chan saved, 1)
	s.done, s.cancel = done, cancel
	go func() {
		defer cancel()
		var r saved
		trace := cost.Record(func() {
			if r = s.save(ctx, last); r.err == nil && !last {
				s.guard.Observe(ctx, copyTime)
			}
		})
		r.measure(trace)
		done <- r
	}()
}

// join waits for the checkpoint under way, if there is one.
func (s *saver) join(abort bool) machine.Checkpointed {
	if s.done == nil {
		return machine.Checkpointed{Failed: true}
	}
	if abort {
		s.cancel()
	}
	r := <-s.done
	if s.done = nil; abort && r.err != nil {
		return machine.Checkpointed{Failed: true, Aborted: true}
	}
	return s.record(r)
}

// errSuspended refuses a checkpoint between SIGTSTP and SIGCONT: nothing would continue the restored program.
var errSuspended = errors.New("the job is being suspended")

// save takes a checkpoint.
func (s *saver) save(ctx context.Context, last bool) saved {
	var m ledger.Mark
	var kills int
	var standing time.Duration
	if last {
		defer s.streams.HoldEnds()()
	}
	_, relayed := s.program.(Remains) // on several nodes: mpirun has to finish its write, whatever the reader does
	s.streams.SetEager(relayed)
	defer s.streams.SetEager(false)
	begun, took := time.Now(), wait.Stopwatch()
	undisturbed := func() error {
		switch standing = time.Since(begun); {
		case !last && s.suspended.Load():
			return errSuspended
		case s.disturbed():
			return errTerminated
		}
		return nil
	}
	got, err := s.program.Checkpoint(ctx, s.images, last, Hooks{
		Captured: undisturbed,
		Standing: func(printed string) (err error) {
			s.streams.SetEager(false)
			if err := undisturbed(); err != nil {
				return err
			}
			if m, err = s.streams.Mark(); err != nil {
				return err
			}
			kills, standing = host.OOMKills(), time.Since(begun)
			m.Ran, m.Node, m.Last, m.Printed = s.ran(), host.Name(), last, printed
			m.Temp, m.Time = true, time.Now()
			return nil
		},
		Outside:       func(files []undo.OutsideFile) { m.Outside = files },
		Repeats:       func() { m.Repeats = true },
		RepeatsStderr: func() { m.RepeatsStderr = true },
		Written: func(e job.Epoch, bytes int64) error {
			m.Bytes, m.InputFile = bytes, s.streams.IdentifyInput(ctx)
			s.keepFindings(ctx)
			s.streams.Extend(&m, e)
			if err := s.streams.Keep(ctx, &m); err != nil {
				return err
			}
			if err := s.streams.CheckInherited(ctx, &m); err != nil {
				return err
			}
			if s.step.Record.Marks == nil {
				s.step.Record.Marks = map[job.Epoch]ledger.Mark{}
			}
			if s.backup.Damaged() {
				return errors.New("files were removed from " + s.step.Ledger.Dir + " meanwhile")
			}
			s.step.Record.Marks[e], s.step.Record.Rescued = m, 0
			return s.step.Save()
		},
	})
	// A suspension must not widen the interval and the margin; 0 would mean that nothing was measured.
	got.Took = min(got.Took, max(took(), time.Millisecond))
	got.Stall = min(got.Stall, got.Took)
	return saved{Saved: got, last: last, oomKills: kills, err: err, standing: standing}
}

var numbers = regexp.MustCompile(`[0-9]+(\.[0-9])?([kMGT]?B)?`)

// record reports the result of a checkpoint, and removes those that it supersedes.
func (s *saver) record(r saved) machine.Checkpointed {
	defer s.orders.settle(r)
	if r.err != nil {
		s.recordFailure(r.err)
		return machine.Checkpointed{Failed: true, Disturbed: errors.Is(r.err, errTerminated)}
	}
	rec := &s.step.Record
	s.count, s.oomKills, s.failure, rec.NotCheckpointed = s.count+1, r.oomKills, "", ""
	if m, ok := rec.Marks[r.Epoch]; ok {
		m.Bytes = r.size()
		rec.Marks[r.Epoch] = m
	}
	if s.newest = r.Epoch; r.Rebuilt {
		s.tell("--preflight: checkpoint %d was taken and rebuilt", r.Epoch)
	}
	for _, n := range r.Notes {
		if !slices.Contains(s.notes, n) {
			s.notes = append(s.notes, n)
			s.Say(n)
		}
	}
	if r.last {
		s.final = r.Epoch
		s.tell("checkpoint %d after %s: %s, %s of it new, in %v",
			r.Epoch, usertext.Span(s.ran()), job.SizeText(r.size()), job.SizeText(r.New), r.Took.Round(time.Millisecond))
	}
	if r.Files.Key != "" {
		rec.Files = r.Files
	}
	s.room.stop()
	var err error
	r.parts = r.parts.Plus(cost.Record(func() { err = s.step.Keep(ledger.Kept) }).After(0))
	done := s.charge(r)
	if s.Cluster { // whose nodes remove their journals when the program ends
		err = errors.Join(err, journal.Reserve(rec.Files))
	}
	if err := errors.Join(err, s.step.Save(), journal.ReleaseStart(rec.Files)); err != nil {
		s.Say("old checkpoints stay: " + err.Error())
	}
	s.backup.Refresh()
	if !r.last || s.Cluster { // on one node, the last image is checked only by the next run
		s.room.start(s.images, r.Epoch, r.size())
	}
	return done
}

// charge adds what a checkpoint has cost to the record of the run.
func (s *saver) charge(r saved) machine.Checkpointed {
	done, run := machine.Checkpointed{Took: r.Took, New: r.New, Cost: r.parts.Total()}, s.run()
	switch n := r.OnNodes; {
	case r.last: // the program does not run meanwhile
		s.account(r.Took + cmp.Or(n, &NodesCost{}).Since)
		return done
	case n != nil:
		done.Cost, done.Nodes = n.Stored, n.Nodes
		s.account(n.Since)
	default:
		run.CheckpointParts = r.parts
		s.account(done.Cost)
	}
	run.CheckpointCost = done.Cost
	return done
}

// recordFailure says each reason once. The end of the program and the loss of its nodes have their own messages.
func (s *saver) recordFailure(err error) {
	if errors.Is(err, errSuspended) || errors.Is(err, ErrLost) || ignoreEnded(err) == nil {
		return
	}
	why := numbers.ReplaceAllString(err.Error(), "")
	if host.IsFull(err) {
		if why = "full"; s.Cluster {
			s.room.afterRefusal(s.images, s.step)
		}
	}
	if why != s.failure {
		s.Say("not checkpointed: " + err.Error())
	}
	s.failure, s.step.Record.NotCheckpointed = why, err.Error()
	s.account(0)
	_ = s.step.Save() // the log has it, too
}

package ledger

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"

	"github.com/lampause/lampause/batch/internal/system"
	"github.com/lampause/lampause/internal/base/wait"
)

// MostEarlyEnds is how many runs may end before their time between two checkpoints of a program.
const MostEarlyEnds = 3

// CountEarlyEnd counts a run that ended before its time, and not by the batch system.
//
// Expected errors: those of the file system; one when there were too many since the newest
// checkpoint: the next run would end the same way.
func (s *Step) CountEarlyEnd() error {
	if s.Record.Rescued == MostEarlyEnds {
		return fmt.Errorf("%d more runs ended before the program got any further than its checkpoint in %s: it is not run again", MostEarlyEnds, s.Dir)
	}
	s.Record.Rescued++
	return s.Save()
}

// Rescue has the job run again when one of its programs is stored and does not run,
// because the process that carried it was killed. With dead, that process was lost with its node: file
// servers take a while to release its locks.
//
// Expected errors: those of the file system and of the batch system; one when earlier
// runs did not get any further.
func Rescue(ctx context.Context, s system.System, dir string, dead bool) (bool, error) {
	ctx, cancel := context.WithTimeout(ctx, system.Patience)
	defer cancel()
	j, err := system.AwaitJob(ctx, s, func(string) {})
	if errors.Is(err, system.ErrSaved) {
		return true, nil
	}
	if err == nil {
		j, err = Resolve(ctx, dir, j, s, func(string) {})
	}
	if err != nil || j.ID == "" {
		return false, err
	}
	if err := checkVersions(filepath.Join(dir, j.ID)); err != nil {
		return false, err
	}
	steps, err := listJob(dir, j.ID)
	if err != nil {
		return false, err
	}
	at := slices.IndexFunc(steps, func(one Stored) bool {
		return (one.Epoch != 0 || one.Late) && one.Record.Failure == nil && (one.State == StateWaits || dead && one.State == StateRuns)
	})
	if at < 0 {
		return false, nil
	}
	one := steps[at]
	step := &Step{Dir: one.Dir}
	if err := ReadJSON(step.RecordFile(), &step.Record); err != nil {
		return false, err
	}
	if err := step.CountEarlyEnd(); err != nil {
		return false, err
	}
	for {
		err := s.Requeue(ctx, false)
		if errors.Is(err, system.ErrCancelled) {
			return false, nil
		}
		if err == nil || errors.Is(err, system.ErrNoRequeue) || errors.Is(err, system.ErrResubmit) { // then the next run is up to the user
			return true, nil
		}
		if !wait.Sleep(ctx, system.TryAgain) {
			return false, fmt.Errorf("%s is stored, and its job is not run again: %w%s", one.Dir, err, j.ResumeHint())
		}
	}
}

// HasStored reports whether earlier runs of the job have left programs below dir. Outside of any
// job, only those with the command line argv count.
//
// Expected errors: those of the file system and of the batch system.
func HasStored(ctx context.Context, s system.System, dir string, argv []string) (bool, error) {
	if box := system.RulesOf(s).Sandbox; box != nil {
		return box.HasArchive(), nil
	}
	j, err := s.Job(ctx)
	if err == nil && j.Heir == "" {
		j, err = chooseName(ctx, dir, j, s)
	}
	if err != nil {
		return false, err
	}
	steps, err := listJob(dir, cmp.Or(j.ID, noJob))
	return slices.ContainsFunc(steps, func(one Stored) bool { return j.ID != "" || slices.Equal(one.Program.Argv, argv) }), err
}

// Resumable returns a program of the job that has a checkpoint below dir; nil if none has.
//
// Expected errors: those of the file system and of the batch system.
func Resumable(ctx context.Context, s system.System, dir string) (*Step, error) {
	quiet := func(string) {}
	j, err := system.AwaitJob(ctx, s, quiet)
	if err == nil {
		j, err = Resolve(ctx, dir, j, s, quiet)
	}
	if err != nil {
		return nil, err
	}
	steps, err := listJob(dir, j.ID)
	for _, one := range steps {
		if step, err := ReadStep(one.Dir); one.Epoch > 0 && !step.Record.Failure.Repeated(&j) {
			step.Ledger = &Ledger{Dir: filepath.Dir(one.Dir), Job: j}
			return step, err
		}
	}
	return nil, err
}

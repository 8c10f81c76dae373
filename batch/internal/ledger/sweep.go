package ledger

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/lampause/lampause/batch/internal/host"
	"github.com/lampause/lampause/batch/internal/rerun/replay"
	"github.com/lampause/lampause/batch/internal/system"
	"github.com/lampause/lampause/journal"
)

const (
	// sweepMost bounds how many jobs one sweep looks at.
	sweepMost = 20
	// sweepFew is how many jobs may stay without a pause before the next sweep.
	sweepFew = 4
	// sweepPause keeps the tasks of an array from all asking about each other.
	sweepPause = 5 * time.Minute
	// sweptName is the entry whose modification time begins that pause: an empty directory, which git does not show.
	sweptName = ".swept"
)

// Sweep removes the directories of jobs that are over and have no checkpoint left,
// only records of programs that ended, or of a Failure whose time is up.
// Nothing says when a batch script ends, so this
// is left to later jobs. After a sweep that found many jobs still needed, none runs for sweepPause.
//
// Expected errors: those of the file system.
func Sweep(ctx context.Context, dir string, s system.System) error {
	stamp := filepath.Join(dir, sweptName)
	if info, err := os.Stat(stamp); err == nil && time.Since(info.ModTime()).Abs() < sweepPause {
		return nil
	}
	jobs, err := os.ReadDir(dir)
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, fs.ErrPermission) { // users may share it
		return nil
	}
	jobs = slices.DeleteFunc(jobs, func(e fs.DirEntry) bool { return !e.IsDir() || e.Name() == sweptName })
	if len(jobs) > sweepFew {
		_ = errors.Join(os.RemoveAll(stamp), os.Mkdir(stamp, 0o700)) // without it, sweeps are only more frequent
	}
	rand.Shuffle(len(jobs), func(i, j int) { jobs[i], jobs[j] = jobs[j], jobs[i] })
	stay, begin := 0, time.Now()
	for _, j := range jobs[:min(len(jobs), sweepMost)] {
		if time.Since(begin) > system.AskLimit { // a server is silent
			return err
		}
		done, jobErr := sweepJob(ctx, dir, j.Name(), s)
		if err = errors.Join(err, jobErr); !done || jobErr != nil {
			stay++
		}
	}
	if stay <= sweepFew {
		_ = os.Remove(stamp)
	}
	return err
}

// sweepJob removes dir/id if that is the directory of a job that nobody needs any more.
func sweepJob(ctx context.Context, dir, id string, s system.System) (bool, error) {
	steps, err := listJob(dir, id)
	if len(steps) == 0 || slices.ContainsFunc(steps, func(one Stored) bool {
		f := one.Record.Failure
		expired := f != nil && time.Now().After(f.Until) && one.removable() == nil && JournalsRemovable([]journal.Config{one.Record.Files}) == nil
		return one.State == StateRuns || one.State == StateWaits && (one.Epoch > 0 || one.Late) && !expired
	}) {
		return false, err
	}
	c := Contents{Dir: filepath.Join(dir, id), Steps: steps}
	if err := cmp.Or(checkVersions(c.Dir), ReadJSON(filepath.Join(c.Dir, CallsName), &c.Calls)); err != nil {
		return false, err
	}
	if _, err := c.CheckEnded(ctx, s); err != nil { // a first look, as a living job may hold its lock for minutes
		return false, nil //nolint:nilerr // the job stays
	}
	if err = c.Remove(ctx, s, false); errors.Is(err, fs.ErrNotExist) || errors.Is(err, ErrTakenOver) || errors.As(err, &AliveError{}) {
		return false, nil // another sweep or a resume came first
	}
	return true, err
}

// removeIfUnused removes the directory of all jobs if none is left in it.
func removeIfUnused(dir string) {
	if f, err := os.Open(dir); err == nil {
		if names, err := f.Readdirnames(2); err == nil && slices.Equal(names, []string{sweptName}) {
			_ = os.Remove(filepath.Join(dir, sweptName))
		}
		f.Close()
	}
	_ = os.Remove(dir) // it may have others in it, or be another's
}

// removeJob removes the directory of a job, unless a record in it is the only trace of journals that cannot
// be removed now.
func removeJob(dir string) error {
	if err := checkVersions(dir); err != nil {
		return err
	}
	records, err := fs.Glob(os.DirFS(dir), "*/"+RecordName)
	for _, path := range records {
		var r Record
		err = errors.Join(err, ReadJSON(filepath.Join(dir, path), &r))
		err = errors.Join(err, r.RemoveJournals())
	}
	if err == nil {
		err = replay.Remove(filepath.Join(host.Resolved(dir), replayName))
	}
	if err != nil {
		return err
	}
	return os.RemoveAll(dir)
}

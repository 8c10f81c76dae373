package carry

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/lampause/lampause/batch/internal/host"
	"github.com/lampause/lampause/batch/internal/ledger"
	"github.com/lampause/lampause/batch/internal/system"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal"
)

// This file deals with a ledger that somebody has removed: a waiting job refuses to start again, and a running one
// repairs the ledger.

// JobList remembers outside of a ledger what jobs have stored in it.
type JobList interface {
	// Began reports whether an earlier run of the job has left the step for this run.
	Began(step *ledger.Step) bool
	// Unfinished reports whether the ledger that the heir j names should have a program to continue.
	Unfinished(j system.Job, dir string) bool
	// Sign makes an empty file of a name, for a program outside of any job. It returns the path; "" after a failure.
	Sign(name string) string
	// Signed reports whether that file exists.
	Signed(name string) bool
	// NoteEnd records that a call with some names has finished below the processes of a shell.Lineage.
	NoteEnd(lineage []string, names ...string)
	// FindEnd returns the first of those processes below which a call of a name has finished, or "".
	FindEnd(lineage []string, name string) string
}

func vanishedError(dir string) error {
	return fmt.Errorf("the checkpoints in %s were removed, or this node does not see them", dir)
}

func refuseVanished(dir string) error {
	return ledger.Refusal{Err: fmt.Errorf("%w\nNot started again over the files of the earlier run. Put the checkpoints back; "+
		"or tidy those files, and submit a new job or add --start-afresh", vanishedError(dir))}
}

// checkInherited refuses a job that was submitted to continue a ledger that is gone.
func (c *starter) checkInherited(j system.Job) error {
	if err := c.checkSuccessor(j); err != nil {
		return err
	}
	if j.Heir == "" || c.JobList == nil || c.Afresh || system.RulesOf(c.System).HasSandbox() {
		return nil
	}
	dir := filepath.Join(c.Dir, j.ID)
	if ledger.HasSteps(dir) || !j.Chained && ledger.HasSteps(filepath.Join(c.Dir, j.Heir)) || !c.JobList.Unfinished(j, dir) {
		return nil
	}
	return refuseVanished(dir)
}

// evidence leaves and reads the traces that a step has outside of its ledger.
type evidence struct {
	step    *ledger.Step
	jobs    JobList // may be nil
	workDir string  // of the program
}

func (c *starter) evidence() evidence { return evidence{c.step, c.JobList, c.Program.Dir} }

// checkVanished refuses a step whose record or images are gone. With Afresh it prepares a new start instead.
func (c *starter) checkVanished(ctx context.Context) error {
	s, r := c.step, &c.step.Record
	if r.Status != nil || r.Late != nil || c.rules.HasSandbox() {
		return nil
	}
	var orphans []journal.Config
	recorded, lost := host.HasBytes(s.RecordFile()), s.LostImages()
	if !recorded {
		orphans = c.evidence().findJournals()
		lost = len(orphans) > 0 || c.JobList != nil && (c.JobList.Began(s) || s.Ledger.Job.ID == "" && c.JobList.Signed(c.evidence().signature()))
	}
	switch {
	case !lost:
		return nil
	case c.Afresh:
		if err := ledger.JournalsRemovable(orphans); err != nil {
			return err
		}
		c.conflict, r.Findings, r.Left = vanishedError(s.Dir), nil, append(r.Left, orphans...)
		return nil
	}
	err := refuseVanished(s.Dir)
	if left, _ := os.ReadDir(s.Dir); len(left) == 1 { // only the lock, which would be in the way of a backup
		_ = s.Forget(ctx) //nolint:errcheck // the refusal matters
	}
	if s.Ledger.Job.ID == "" {
		c.Shell = nil // no batch script is to be ended
	}
	s.NoteNotRequeued(vanishedError(s.Dir).Error())
	_, c.step = s.Close(), nil // the list of jobs and the journal stay as they are
	return err
}

// signature names the file by which a journal says whose it is. Journals lie beside the working directory, so they
// outlast its tidying, and show the earlier run also without a list of jobs.
func (e evidence) signature() string {
	j := &e.step.Ledger.Job
	owner := j.Identity.Origin
	if j.ID == "" || j.Named {
		owner = host.DirID(e.workDir) // a new directory has no old files
	} else if owner == "" && j.Identity.Kind != system.KindSlurm {
		owner = j.Identity.Submitted
	}
	return fmt.Sprintf(".step-%.8x", sha256.Sum256([]byte(system.PlainName(e.step.Ledger.Dir)+"/"+e.step.Name+"\x00"+owner)))
}

// sign leaves the signature outside of the ledger, once the step has a record.
func (e evidence) sign(places []string) {
	if e.jobs != nil && e.step.Ledger.Job.ID == "" {
		e.step.Record.Signature = e.jobs.Sign(e.signature())
	}
	for _, dir := range places {
		_ = os.WriteFile(filepath.Join(dir, e.signature()), nil, 0o600) // the list of jobs remembers the step, too
	}
}

// findJournals returns the journals that earlier runs of the step have signed.
func (e evidence) findJournals() (found []journal.Config) {
	if e.step.Ledger.Job.First {
		return nil
	}
	work := host.Resolved(e.workDir)
	for _, dir := range []string{filepath.Dir(work), work} {
		places, _ := fs.Glob(os.DirFS(dir), journal.PlacePrefix+"*") // it is well-formed
		for _, place := range places {
			if _, err := os.Lstat(filepath.Join(dir, place, e.signature())); err == nil {
				found = append(found, journal.Config{Dirs: []string{work}, Key: strings.TrimPrefix(place, journal.PlacePrefix)})
			}
		}
	}
	return found
}

// repair makes the directory of a running step again, and reports whether that was needed and has succeeded. No
// checkpoint may be under way.
func (s *saver) repair(ctx context.Context) bool {
	if !s.backup.Damaged() && !s.backup.LostCheckpoint() {
		return false
	}
	if _, err := os.Stat(s.Program.Dir); err != nil && job.Within(s.Dir, []string{s.Program.Dir}) { // all was renamed or removed
		return false
	}
	s.room.stop()
	history, err := s.backup.Restore(ctx)
	images, ierr := s.step.Images()
	if ierr == nil {
		_, s.images = s.images.Close(), images
	}
	if history {
		if err := s.guard.Recover(ctx); err != nil {
			s.report([]job.Note{job.Notef(job.NoteDirectory, "%s was removed: cannot %v", s.step.Ledger.Dir, err)})
		}
	}
	if errors.Join(err, ierr) != nil { // the next checkpoint fails, and says so
		return false
	}
	s.Say("files were removed from " + s.step.Ledger.Dir + ": the job makes that directory again")
	return true
}

package batch

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/lampause/lampause/cmd/lam/internal/batch/replay"
	"github.com/lampause/lampause/internal/finddir"
	"github.com/lampause/lampause/internal/kernel/filesys"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal"
)

// This file connects the carrier with package replay, which guards results against the lines that a script repeats.

// replayName is the history in the directory of a job. No step's name begins with a dot.
const replayName = ".replay"

// Bounds of the time for copies of results.
const minCopyTime, maxCopyTime = 2 * time.Second, 20 * time.Second

func (l *Ledger) replayDir() string { return filepath.Join(resolved(l.dir), replayName) }

// guards reports whether the call belongs to a script that starts again in every run.
func (c *carrier) guards() bool {
	return c.Shell != nil && c.Script == nil && c.step != nil && c.step.ledger.job.ID != ""
}

// withHistory changes the job's history of files under the job's lock.
//
// Expected errors: Refusal; statefile.ErrNewer; those of the file system.
func (c *carrier) withHistory(ctx context.Context, change func(*replay.History, context.Context) error) error {
	if !c.guards() {
		return nil
	}
	l := c.step.ledger
	return l.locked(ctx, func() (err error) {
		var h *replay.History
		if c.call.Store == "" {
			c.call = c.replayCall()
		}
		call := c.call
		call.OnConflict = c.OnConflict
		others := sync.OnceValue(func() []string { return l.neighbours(h.Began()) })
		call.Crowded = func(path string) bool {
			return len(others()) > 0 && (job.Within(path, others()) || !job.Within(path, []string{call.Dir}))
		}
		if h, err = replay.Open(call); err == nil {
			err = errors.Join(change(h, ctx), h.Save())
		}
		if err != nil {
			return fmt.Errorf("keep results safe from lines that the script repeats: %w", err)
		}
		if c.unsaid = append(c.unsaid, h.Notes...); len(h.Conflicts()) > 0 {
			return Refusal{spoiledError{h.Conflicts()}}
		}
		return nil
	})
}

// replayCall describes the call, except for Crowded and OnConflict. The program must not have started.
func (c *carrier) replayCall() replay.Call {
	l, temp, source := c.step.ledger, c.siteTemp(), c.Shell.Source()
	covered := c.step.Record.Files
	if !c.step.begun { // Cover follows links, which would trip the history's decoys
		covered, _ = Cover(c.journalDir(), c.Scope.Dirs...)
	}
	call := replay.Call{
		Store: l.replayDir(), Run: l.job.Run, Step: c.step.Name, Command: c.step.command, Script: c.Shell,
		Guards: source.Guards(c.Program.Argv[0]), Appended: source.Appended(),
		Redirected: []string{target(os.Getpid(), int(c.Stdio[1].Fd())), target(os.Getpid(), int(c.Stdio[2].Fd()))},
		Dirs:       slices.Clone(covered.Dirs), Dir: resolved(c.Program.Dir),
		Exempt: slices.Concat(c.Scope.Exempt, covered.Exempt, c.scratchScope().PerJob, []string{".lam", "slurm-[0-9]*.out*", filepath.Dir(l.replayDir()), "lam-" + strings.Repeat("[0-9a-f]", 8)}),
		Apply:  c.step.apply, CopyTime: maxCopyTime,
	}
	if store := resolved(c.Dir); !job.Within(resolved(c.Program.Dir), []string{store}) {
		call.Exempt = append(call.Exempt, store)
	}
	for _, o := range l.job.Outputs {
		call.Exempt = append(call.Exempt, o.Path, o.Path+".lam", filepath.Base(o.Path)+noticeSuffix)
	}
	var home []string
	if dir := c.System.Home(); dir != "" {
		home = []string{resolved(dir)}
	}
	if call.Dirs = append(call.Dirs, home...); !c.Cluster {
		home = call.Dirs
	}
	call.Follows = func(path string) bool { // unless it may be on the disk of a node
		if job.Within(path, home) {
			return true
		}
		if job.Within(path, []string{temp, "/tmp", "/var/tmp", "/dev", "/proc", "/sys", "/run"}) {
			return false
		}
		dir, _, err := filesys.Nearest(path)
		return err == nil && (!filesys.KindAt(dir).Local() || filesys.KindAt(l.dir).Local() && !c.Cluster)
	}
	return call
}

// neighbours returns the working directories of some other jobs that have been active since a time.
func (l *Ledger) neighbours(since time.Time) (dirs []string) {
	const enough = 20
	top := filepath.Dir(l.dir)
	jobs, _ := os.ReadDir(top) // users may share it
	for _, j := range slices.Backward(jobs) {
		info, err := os.Stat(filepath.Join(top, j.Name(), callsName))
		if err != nil || j.Name() == filepath.Base(l.dir) {
			continue
		}
		steps, _ := listJob(top, j.Name()) // it may be of a newer release
		for _, s := range steps {
			if s.State == StateRuns || info.ModTime().After(since) {
				dirs = append(dirs, resolved(s.Program.Dir))
			}
		}
		if len(dirs) >= enough {
			break
		}
	}
	return dirs
}

// enter prepares the files for the call: for the lines after a finished step, or for the program.
func (c *carrier) enter(ctx context.Context) error {
	if !c.guards() {
		return nil
	}
	c.step.Record.removeNotice()
	appendedByReaders(target(os.Getpid(), int(c.Stdio[1].Fd()))) // waits until they have opened their files
	if c.step.Record.Status != nil {
		return c.withHistory(ctx, (*replay.History).Repeat)
	}
	replaced := c.step.begun && c.step.beforeID != c.step.Record.DirID && !c.worksInScratch()
	if replaced && c.step.beforeID != "" {
		old := finddir.Near("", resolved(c.Program.Dir), func(dir string) bool { return dirID(dir) == c.step.beforeID })
		if replaced = old == ""; !replaced && c.OnConflict != job.ConflictKeep { // the program would resume there, without its script
			return Refusal{spoiledError{[]job.Conflict{{Path: c.Program.Dir, What: "was renamed to " + old}}}}
		}
	}
	err := c.withHistory(ctx, (*replay.History).Begin)
	if spoiled := (spoiledError{}); c.Afresh && errors.As(err, &spoiled) {
		c.spoiled, c.OnConflict = spoiled.conflicts, job.ConflictKeep
		err = c.withHistory(ctx, (*replay.History).Begin)
		c.OnConflict = job.ConflictRefuse
	}
	if c.entered = err == nil; c.entered && replaced {
		return c.withHistory(ctx, func(h *replay.History, _ context.Context) error { return c.renewJournal(h) })
	}
	return err
}

// renewJournal replaces the journal of a directory that the script has removed and made again. It has nothing to
// roll back if the program has not run since its checkpoint; otherwise it stays, and refuses the restart.
func (c *carrier) renewJournal(h *replay.History) error {
	r := &c.step.Record
	epochs, err := c.step.Newest()
	if len(epochs) == 0 || r.Cluster || len(r.Files.Dirs) == 0 || !r.exact(epochs[0]) || !h.Intact() {
		return err
	}
	if err := journal.Remove(r.Files); err != nil {
		return err
	}
	j, err := journal.Open(r.Files)
	if err != nil {
		return err
	}
	return errors.Join(j.Close(), c.logWrites(r.Files))
}

// logWrites has the journals tell which files are the program's.
func (c *carrier) logWrites(files journal.Config) error {
	if !c.guards() {
		return nil
	}
	return journal.LogWrites(files, replay.WriteLog(c.step.ledger.replayDir(), c.step.Name))
}

// copyTime returns how long copies may take without putting the next run at risk.
func (c *carrier) copyTime() time.Duration {
	return min(max(minCopyTime, (c.left()-c.requeueTime())/3), maxCopyTime)
}

// observe records the files of the running program.
func (c *carrier) observe(ctx context.Context, limit time.Duration) {
	maySkip := false
	err := c.withHistory(ctx, func(h *replay.History, ctx context.Context) error {
		ctx, cancel := context.WithTimeout(ctx, limit)
		defer cancel()
		defer func() { maySkip = h.MaySkip() }()
		return h.Observe(ctx, len(c.step.Record.Marks) > 0)
	})
	if err != nil && ctx.Err() == nil {
		c.Say(err.Error())
	}
	if maySkip {
		c.postNotice()
	}
}

// holdTraps keeps the script's traps from running at the end of a run before the program and its files are safe.
// Where lam ends the script itself, no trap runs.
func (c *carrier) holdTraps() (release func()) {
	if c.HoldTerm == nil || c.Shell == nil || c.Script != nil || c.rules.apply() {
		return func() {}
	}
	return c.HoldTerm(c.Shell.Trapping(), c.resumes.Load)
}

// prepareNextRun sees to it that the script's next run calls the interrupted step again, or leaves a notice.
func (c *carrier) prepareNextRun(ctx context.Context) {
	c.postNotice()
	if err := c.withHistory(ctx, (*replay.History).Withhold); err != nil {
		c.Say(err.Error())
	}
	c.sayUnsaid()
}

// exit records the files once the program has ended or stopped. It may be called again.
//
// Expected errors: Refusal.
func (c *carrier) exit(ctx context.Context) error {
	if !c.entered {
		return nil
	}
	c.entered = false
	if !hasBytes(filepath.Join(c.step.ledger.dir, callsName)) { // nothing of the job is left
		return nil
	}
	defer c.sayUnsaid()
	err := c.withHistory(ctx, func(h *replay.History, ctx context.Context) error {
		ctx, cancel := context.WithTimeout(ctx, c.copyTime())
		defer cancel()
		if c.step.Record.Status != nil || !hasBytes(c.step.recordFile()) {
			return h.Finish(ctx)
		}
		return h.Suspend(ctx, len(c.step.Record.Marks) > 0, c.outlook.Fate != Running || c.due)
	})
	if err != nil && !errors.As(err, &Refusal{}) {
		c.Say(err.Error()) // the next run takes this one for killed
		return nil
	}
	return err
}

// sayUnsaid prints the notes of the history, which have to wait until the output is restored.
func (c *carrier) sayUnsaid() {
	for _, text := range c.unsaid {
		if !c.Quiet && !c.sayInLog(text) && c.step.Record.Status == nil {
			c.Say(text)
		}
	}
	c.unsaid = nil
}

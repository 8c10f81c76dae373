package rerun

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/lampause/lampause/batch/internal/host"
	"github.com/lampause/lampause/batch/internal/ledger"
	"github.com/lampause/lampause/batch/internal/rerun/replay"
	"github.com/lampause/lampause/batch/internal/rerun/shell"
	"github.com/lampause/lampause/batch/internal/streams"
	"github.com/lampause/lampause/batch/internal/workspace"
	"github.com/lampause/lampause/internal/files/finddir"
	"github.com/lampause/lampause/internal/kernel/filesys"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal"
)

// Guard keeps the results of one call safe from the lines that its script repeats. A nil Guard does nothing.
type Guard struct {
	*workspace.Space
	Shell      *shell.Script
	Stdio      streams.Stdio
	Home       string // where the job was submitted; "" when not known
	OnConflict job.OnConflict
	Afresh     bool // start from the beginning where job.ConflictRefuse would refuse
	Quiet      bool

	call    replay.Call
	entered bool           // the history of files counts the step as running
	spoiled []job.Conflict // of the history, with Afresh
	unsaid  []string       // its notes
}

// InJob reports whether a batch system runs the script. Elsewhere the guard only puts back what the script has done
// to the program's files: no finished call is remembered, and the script is never ended.
func (g *Guard) InJob() bool { return g != nil && g.Step.Ledger.Job.ID != "" }

// Conflicts returns the files for which the program has to start afresh.
func (g *Guard) Conflicts() []job.Conflict {
	if g == nil {
		return nil
	}
	return g.spoiled
}

// Stopped reports whether a call has ended this run's script.
func (g *Guard) Stopped() bool { return g.InJob() && g.Step.Ledger.Stopped() }

// Bounds of the time for copies of results.
const (
	MinCopyTime = 2 * time.Second
	MaxCopyTime = 20 * time.Second
	// firstCopyTime is for the first start outside of a batch system, where the callers may have worked for hours.
	firstCopyTime = 20 * time.Millisecond
)

// withHistory changes the job's history of files under the job's lock.
//
// Expected errors: Refusal; statefile.ErrNewer; those of the file system.
func (g *Guard) withHistory(ctx context.Context, change func(*replay.History, context.Context) error) error {
	if g == nil {
		return nil
	}
	l := g.Step.Ledger
	update := func() (err error) {
		var h *replay.History
		if g.call.Store == "" {
			g.call = g.replayCall()
		}
		call := g.call
		call.OnConflict = g.OnConflict
		if !g.InJob() && len(g.Step.Record.Runs) == 0 {
			call.CopyTime = firstCopyTime
		}
		others := sync.OnceValue(func() []string { return l.Neighbours(h.Began()) })
		call.Crowded = func(path string) bool {
			return len(others()) > 0 && (job.Within(path, others()) || !job.Within(path, []string{call.Dir}))
		}
		if h, err = replay.Open(call); err == nil {
			err = errors.Join(change(h, ctx), h.Save(), journal.KeepCtimes(g.Step.Record.Files, h.Unpinned))
		}
		if err != nil {
			return fmt.Errorf("keep results safe from lines that the script repeats: %w", err)
		}
		if g.unsaid = append(g.unsaid, h.Notes...); len(h.Conflicts()) > 0 {
			return ledger.Refusal{Err: spoiledError{h.Conflicts()}}
		}
		return nil
	}
	if !g.InJob() { // the history is the step's own
		return update()
	}
	return l.Locked(ctx, update)
}

// replayCall describes the call, except for Crowded and OnConflict. The program must not have started.
func (g *Guard) replayCall() replay.Call {
	l, temp, source := g.Step.Ledger, g.SiteTemp(), g.Shell.Source()
	covered := g.Step.Record.Files
	covered.Dirs = g.Step.Record.Directories()
	if !g.Step.Begun { // Cover follows links, which would trip the history's decoys
		covered, _ = workspace.Cover(g.JournalDir(), g.Scope.Dirs...)
	}
	call := replay.Call{
		Store: g.Step.ReplayDir(), Run: l.Job.Run, Step: g.Step.Name, Command: g.Step.Command, Script: g.Shell,
		Guards: source.Guards(g.Program.Argv[0]), Appended: source.Appended(),
		Redirected: []string{host.Target(os.Getpid(), int(g.Stdio[1].Fd())), host.Target(os.Getpid(), int(g.Stdio[2].Fd()))},
		Dirs:       slices.Clone(covered.Dirs), Dir: host.Resolved(g.Program.Dir),
		Apply: g.Step.Apply, CopyTime: MaxCopyTime,
	}
	if !g.InJob() {
		var last ledger.Run
		if runs := g.Step.Record.Runs; len(runs) > 0 {
			last = runs[len(runs)-1]
		}
		call.Run, call.Script, call.Guards = rand.Text(), g.Shell.Since(last.Began), nil // every call is a run of its own
		call.ByHand = true
		call.Held = g.Shell.CallersFiles()
		places := g.Shell.Places()
		call.Looped = slices.ContainsFunc(places, func(p string) bool { return slices.Contains(g.Step.Record.Places, p) })
		g.Step.Record.Places = places
		if call.Looped || !call.Script.Idle() { // it may have begun the program's log anew, which the streams take for a rotation
			covered.Exempt = slices.DeleteFunc(slices.Clone(covered.Exempt), func(pattern string) bool {
				return slices.ContainsFunc(call.Redirected, func(path string) bool { return pattern == job.ExemptPath(path) })
			})
		}
	}
	call.Exempt = slices.Concat(g.Scope.Exempt, covered.Exempt, g.ScratchScope().PerJob, []string{".lam", "slurm-[0-9]*.out*", host.Resolved(l.Dir), "lam-" + strings.Repeat("[0-9a-f]", 8)})
	if store := host.Resolved(g.Dir); !job.Within(host.Resolved(g.Program.Dir), []string{store}) {
		call.Exempt = append(call.Exempt, store)
	}
	for _, o := range l.Job.Outputs {
		call.Exempt = append(call.Exempt, o.Path, o.Path+".lam", filepath.Base(o.Path)+replay.NoticeSuffix)
	}
	var home []string
	if g.Home != "" {
		home = []string{host.Resolved(g.Home)}
	}
	if call.Dirs = append(call.Dirs, home...); !g.Cluster {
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
		return err == nil && (!filesys.KindAt(dir).Local() || filesys.KindAt(l.Dir).Local() && !g.Cluster)
	}
	return call
}

// Enter prepares the files for the call: for the lines after a finished step, or for the program.
func (g *Guard) Enter(ctx context.Context) error {
	if g == nil {
		return nil
	}
	g.Step.Record.RemoveNotice()
	streams.AwaitReaders(g.Stdio[1])
	if g.Step.Record.Status != nil {
		return g.withHistory(ctx, (*replay.History).Repeat)
	}
	replaced := g.InJob() && g.Step.Begun && g.Step.BeforeID != g.Step.Record.DirID && !g.WorksInScratch()
	if replaced && g.Step.BeforeID != "" {
		old := finddir.Near("", host.Resolved(g.Program.Dir), func(dir string) bool { return host.DirID(dir) == g.Step.BeforeID })
		if replaced = old == ""; !replaced && g.OnConflict != job.ConflictKeep { // the program would resume there, without its script
			return ledger.Refusal{Err: spoiledError{[]job.Conflict{{Path: g.Program.Dir, What: "was renamed to " + old}}}}
		}
	}
	err := g.withHistory(ctx, (*replay.History).Begin)
	if spoiled := (spoiledError{}); g.Afresh && errors.As(err, &spoiled) {
		g.spoiled, g.OnConflict = spoiled.conflicts, job.ConflictKeep
		err = g.withHistory(ctx, (*replay.History).Begin)
		g.OnConflict = job.ConflictRefuse
	}
	if g.entered = err == nil; g.entered && replaced {
		return g.withHistory(ctx, func(h *replay.History, ctx context.Context) error { return g.renewJournal(ctx, h) })
	}
	return err
}

// renewJournal replaces the journal of a directory that the script has removed and made again. It has nothing to
// roll back if the program has not run since its checkpoint; otherwise it stays, and refuses the restart.
func (g *Guard) renewJournal(ctx context.Context, h *replay.History) error {
	r := &g.Step.Record
	epochs, err := g.Step.Newest()
	if len(epochs) == 0 || r.Cluster || len(r.Files.Dirs) == 0 || !r.Exact(epochs[0]) || !h.Intact() {
		return err
	}
	if err := journal.Remove(r.Files); err != nil {
		return err
	}
	j, err := journal.Open(r.Files)
	if err != nil {
		return err
	}
	return errors.Join(j.Close(), g.LogWrites(ctx, r.Files))
}

// LogWrites has the journals tell which files are the program's.
func (g *Guard) LogWrites(ctx context.Context, files journal.Config) error {
	if g == nil {
		return nil
	}
	if g.Step.Record.FilePolicy() != job.FilesUndo {
		return g.withHistory(ctx, (*replay.History).WithoutLog)
	}
	return journal.LogWrites(files, replay.WriteLog(g.Step.ReplayDir(), g.Step.Name))
}

// Recover continues the history after the job's directory was removed and made again.
func (g *Guard) Recover(ctx context.Context) error {
	return g.withHistory(ctx, func(h *replay.History, ctx context.Context) error { return replay.Recover(ctx, h) })
}

// Observe records the files of the running program.
func (g *Guard) Observe(ctx context.Context, limit time.Duration) {
	maySkip := false
	err := g.withHistory(ctx, func(h *replay.History, ctx context.Context) error {
		ctx, cancel := context.WithTimeout(ctx, limit)
		defer cancel()
		defer func() { maySkip = h.MaySkip() }()
		return h.Observe(ctx, len(g.Step.Record.Marks) > 0)
	})
	if err != nil && ctx.Err() == nil {
		g.Say(err.Error())
	}
	if maySkip {
		g.postNotice()
	}
}

// PrepareNextRun sees to it that the script's next run calls the interrupted step again, or leaves a notice.
func (g *Guard) PrepareNextRun(ctx context.Context) {
	if !g.InJob() {
		return
	}
	g.postNotice()
	if err := g.withHistory(ctx, (*replay.History).Withhold); err != nil {
		g.Say(err.Error())
	}
	g.PrintNotes()
}

// Exit records the files once the program has ended or stopped. It may be called again.
//
// Expected errors: Refusal.
func (g *Guard) Exit(ctx context.Context, limit time.Duration, runEnds bool) error {
	if g == nil || !g.entered {
		return nil
	}
	g.entered = false
	if !host.HasBytes(filepath.Join(g.Step.Ledger.Dir, ledger.CallsName)) || !g.InJob() && !host.HasBytes(g.Step.RecordFile()) { // nothing of the job is left
		return nil
	}
	defer g.PrintNotes()
	err := g.withHistory(ctx, func(h *replay.History, ctx context.Context) error {
		ctx, cancel := context.WithTimeout(ctx, limit)
		defer cancel()
		if g.Step.Record.Status != nil || !host.HasBytes(g.Step.RecordFile()) {
			return h.Finish(ctx)
		}
		return h.Suspend(ctx, len(g.Step.Record.Marks) > 0, runEnds)
	})
	if err != nil && !errors.As(err, &ledger.Refusal{}) {
		g.Say(err.Error()) // the next run takes this one for killed
		return nil
	}
	return err
}

// PrintNotes prints the notes of the history, which have to wait until the output is restored.
func (g *Guard) PrintNotes() {
	if g == nil {
		return
	}
	for _, text := range g.unsaid {
		if !g.Quiet && !g.sayInLog(text) && g.Step.Record.Status == nil {
			g.Say(text)
		}
	}
	g.unsaid = nil
}

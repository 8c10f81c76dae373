package batch

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/cmd/lam/internal/batch/host"
	"github.com/lampause/lampause/cmd/lam/internal/batch/ledger"
	"github.com/lampause/lampause/cmd/lam/internal/batch/rerun"
	"github.com/lampause/lampause/cmd/lam/internal/batch/rerun/shell"
	"github.com/lampause/lampause/cmd/lam/internal/batch/streams"
	"github.com/lampause/lampause/cmd/lam/internal/batch/system"
	"github.com/lampause/lampause/cmd/lam/internal/batch/workspace"
	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/startfiles"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal"
)

// Config is what Carry works with.
type Config struct {
	System   system.System
	Engine   Engine
	Dir      string          // outlives the node
	Name     string          // of the step; empty: of the command
	Program  job.Program     // with Argv, Env and Dir
	Stdio    streams.Stdio   // of the script
	Outputs  []system.Output // of the script, where they are known better than by the System
	Caller   int             // pid of the command in the script, if that is another process
	Interval time.Duration   // between checkpoints
	Margin   time.Duration   // the last one begins that long before the end of the run; 0: as measured
	Signals  <-chan os.Signal
	Say      func(text string) // for people, into the job's log
	Quiet    bool              // say only what went wrong
	Cluster  bool              // the program is a job on several nodes, each with temporary files of its own

	Script     Script        // nil unless the program is the whole batch script
	Shell      *shell.Script // that has made the call; nil: its lines are not guarded
	Launch     Launch
	Inherited  streams.Inherited // of the script; none with Cluster
	Scope      journal.Config    // Exempt, AsideLimit, and the Dirs that the user has named
	OnConflict job.OnConflict    // what a restart does about files that somebody else has changed
	Afresh     bool              // start from the beginning where job.ConflictRefuse would refuse
	Preflight  bool              // end the program at once unless its first checkpoint can be taken and restored

	OldPrograms []string // directories with earlier builds of lampause, for a checkpoint without a copy

	// Observe, unless nil, is called when the program runs, and with the results of Carry. The step may be nil
	// then, or removed from the disk.
	Observe func(step *ledger.Step, end *End)
	// Successor, unless nil, submits a job that resumes this one, where the site refuses a requeue. It returns its id.
	Successor func(context.Context) (string, error)

	// HoldTerm keeps SIGTERM from some shells while ending is true, until release. It may be nil.
	HoldTerm func(shells []int, ending func() bool) (release func())
}

// End is the results of Carry.
type End struct {
	Status unix.WaitStatus
	Err    error
}

// Launch returns what is started for the program of a job's n-th call. If it is nil, that is the program itself.
type Launch func(p job.Program, n int) job.Program

// Of applies l.
func (l Launch) Of(p job.Program, n int) job.Program {
	if l == nil {
		return p
	}
	return l(p, n)
}

// Carry runs the program of one call of lam in a batch script, from its image if it
// has one, until it ends or the run does.
//
// Expected errors: ErrSaved; StopError; those of the engine and of the file system.
func Carry(ctx context.Context, cfg Config) (unix.WaitStatus, error) {
	ctx = context.WithoutCancel(ctx) // Carry handles signals itself
	c := &carrier{Config: cfg}
	c.space = c.workspace()
	if err := c.adoptRules(); err != nil {
		return 0, err
	}
	unwatch, err := c.watchSignals(ctx)
	if err != nil {
		return 0, err
	}
	defer unwatch()
	defer c.holdTraps()()
	defer c.room.stop()
	status, err := c.carry(ctx)
	if err = c.conclude(ctx, status, err); c.step != nil {
		if err == nil {
			c.forgetScript(ctx)
			err = c.closeSandbox()
		}
		err = errors.Join(err, c.step.Close())
	}
	if c.Observe != nil {
		c.Observe(c.step, &End{status, err})
	}
	return status, err
}

func (c *carrier) carry(ctx context.Context) (unix.WaitStatus, error) {
	told, err := c.interruptible(ctx, c.ready)
	if c.step == nil {
		return c.unready(ctx, told, err)
	}
	if err != nil && told != nil {
		if o, oerr := c.System.Outlook(ctx); oerr == nil && o.Fate == system.Cancelled {
			return unix.WaitStatus(number(told)), c.step.Forget(ctx)
		}
		err = errors.Join(c.exit(ctx), c.step.Close()) // Rescue looks for steps that nobody runs
		return c.unready(ctx, told, err)
	}
	if err != nil {
		return 0, err
	}
	if c.step.Record.Status != nil {
		return c.repeat(ctx)
	}
	if c.Observe != nil {
		c.Observe(c.step, nil)
	}
	c.early = told
	return c.attend(ctx)
}

// ready finds the step of the call and has its program run, unless it has ended.
func (c *carrier) ready(ctx context.Context) (err error) {
	if c.step, err = c.find(ctx, c.space); err != nil {
		return err
	}
	c.space.Step, c.guard = c.step, c.newGuard()
	if c.step.Record.Status != nil {
		return c.guard.Enter(ctx)
	}
	if err := c.checkRenamed(ctx); err != nil {
		return err
	}
	if err := c.guard.CheckRecognised(ctx); err != nil {
		return err
	}
	if err := c.guard.Enter(ctx); err != nil {
		return err
	}
	if err := c.installScript(ctx); err != nil {
		return err
	}
	return c.begin(ctx)
}

// find finds the step of the call, and waits until nobody else runs it.
func (cfg *Config) find(ctx context.Context, space *workspace.Space) (*ledger.Step, error) {
	j, err := system.AwaitJob(ctx, cfg.System, cfg.Say)
	if err == nil {
		j, err = ledger.Resolve(ctx, cfg.Dir, j, cfg.System, cfg.Say)
	}
	if err != nil {
		return nil, err
	}
	if len(cfg.Outputs) > 0 {
		j.Outputs = cfg.allOutputs(j.Outputs)
	}
	if err := cfg.checkSuccessor(j); err != nil {
		return nil, err
	}
	l, err := ledger.Open(ctx, cfg.Dir, j)
	if err != nil {
		return nil, err
	}
	if j.First || j.Sweeps {
		if err := ledger.Sweep(ctx, cfg.Dir, cfg.System); err != nil {
			cfg.Say("what jobs that are over left in " + cfg.Dir + " stays: " + err.Error())
		}
	}
	into, err := streams.OwnFile(cfg.Stdio[1], j.Outputs)
	if err != nil {
		return nil, err
	}
	call, into := space.FirstCall(l, cfg.Name, into)
	s, err := l.Claim(ctx, cfg.Name, call, into, func(where string) {
		cfg.Say("waiting: the program still runs " + where)
	})
	if err == nil && len(s.Beside) > 0 {
		cfg.Say(fmt.Sprintf("%s writes to %s as well: after another run of the job, lines may be missing there or be there twice (give each a file, or write >>)", strings.Join(s.Beside, ", "), into))
	}
	return s, err
}

// allOutputs adds the batch system's files to Outputs. A script that redirects itself repeats its first lines there.
func (cfg *Config) allOutputs(ofSystem []system.Output) []system.Output {
	all := system.Job{Outputs: slices.Clone(cfg.Outputs)}
	for _, o := range ofSystem {
		if info, err := os.Stat(o.Path); cfg.Script == nil && err == nil && info.Mode().IsRegular() && !all.IsOutput(info) {
			all.Outputs = append(all.Outputs, system.Output{Path: host.Resolved(o.Path), Appends: o.Appends})
		}
	}
	return all.Outputs
}

// carrier is a call of lam with its program.
type carrier struct {
	Config
	step    *ledger.Step
	streams streams.Streams
	program Program
	images  *image.JobDir
	watched scriptSignals
	covers  []Mount
	space   *workspace.Space
	guard   *rerun.Guard // nil unless the script starts again in every run
	backlog backlog
	room    roomWatch

	start    time.Time      // of the program in this run
	earlier  time.Duration  // how long it ran in earlier runs
	began    time.Time      // of the last checkpoint, or of the program
	boundary time.Time      // of the last checkpoint between steps
	took     time.Duration  // the last checkpoint
	latency  time.Duration  // of the slowest answer of the batch system
	outlook  system.Outlook // as the batch system said last
	asked    time.Time
	saves    int         // in this run
	fails    int         // checkpoints in a row that failed
	told     string      // why the last one failed, without numbers: they change
	stays    []string    // notes on files, already reported
	early    os.Signal   // that came before the program ran
	due      bool        // the last checkpoint is to be taken at once
	wanted   bool        // the program has asked for one
	deaf     bool        // the program does not catch SIGTERM: when it exits, that is its own end
	answers  bool        // the batch system has answered in this run
	stopped  unix.Signal // the signal that ended the program alone, while the run goes on
	requeued bool        // the batch system was asked for another run
	refusal  string      // why it did not grant one
	advice   string      // what the user has to do, where the batch system cannot be asked
	conflict error       // why the program starts afresh

	suspended atomic.Bool // between SIGTSTP and SIGCONT
	resumes   atomic.Bool // the run is ending, and another will follow

	retries  bool // the script has lost its nodes, and gets another run even without a checkpoint
	rules    system.Rules
	unfollow func() // ends the follower of suspensions; nil if none runs
	exact    bool   // the last checkpoint has ended the program

	unrestored bool // the engine failed to restart it
	full       bool // the user was told that checkpoints do not fit
	slow       bool // the user was told that checkpoints outlast the grace time
	unproven   bool // Preflight awaits its checkpoint
}

// tell prints a progress message.
func (c *carrier) tell(format string, args ...any) {
	if !c.Quiet {
		c.Say(fmt.Sprintf(format, args...))
	}
}

// openStreams opens the streams, and reports what that did to the output of others.
func (c *carrier) openStreams(ctx context.Context, from *ledger.Mark, writes bool) error {
	c.streams.Config = streams.Config{Inherited: c.Inherited, KeepChanged: c.OnConflict == job.ConflictKeep, Caller: c.Caller}
	err := c.streams.Open(ctx, c.step, c.Stdio, from, writes)
	if len(c.step.Notes) > 0 || len(c.step.Record.ReaderLogs) > 0 {
		c.report(c.step.Notes)
		_ = c.step.Save() //nolint:errcheck // they are printed, and count in this run
	}
	return err
}

// repeat replays the output of a program that ended in an earlier run, and returns its status.
func (c *carrier) repeat(ctx context.Context) (unix.WaitStatus, error) {
	end, status := c.step.Record.End, unix.WaitStatus(*c.step.Record.Status)
	if err := c.space.CheckResults(); err != nil {
		return status, err
	}
	if err := c.openStreams(ctx, &end, false); err != nil {
		return status, err
	}
	if status == 0 { // restoring its output may have added a finding
		status = c.verdict(status)
	}
	return status, errors.Join(c.streams.Started(), c.streams.Drain())
}

// begin starts the program, or restarts it from its newest image.
func (c *carrier) begin(ctx context.Context) (err error) {
	if err := c.step.SetCluster(c.Cluster); err != nil {
		return c.elsewhere(ctx, err)
	}
	if c.images, err = c.step.Images(); err != nil {
		return err
	}
	if !c.Cluster {
		_ = c.step.Keep(math.MaxInt) // what a killed run has half written takes the program's room; judge tries again
	}
	run := ledger.Run{Node: host.Name(), Began: time.Now()}
	if late := c.step.Record.Late; late != nil && late.Whole {
		err = c.passOn(ctx)
	} else {
		c.step.Record.Late = nil
		run.From, err = c.goOn(ctx)
	}
	if err != nil {
		return err
	}
	if run.From > 0 && !c.Cluster {
		c.room.start(c.images, run.From, c.step.Record.Marks[run.From].Bytes)
	}
	c.start = time.Now()
	c.began = c.start
	c.step.Record.Runs, c.step.Record.Unfit = append(c.step.Record.Runs, run), nil
	err = errors.Join(c.streams.Started(), c.step.Save())
	if c.guard.PrintNotes(); c.step.Begun {
		c.guard.Observe(ctx, rerun.MinCopyTime) // what the rollback has changed
	}
	return err
}

// goOn restarts the program from its newest image and returns that epoch, or starts it from the beginning.
func (c *carrier) goOn(ctx context.Context) (job.Epoch, error) {
	epoch, err := c.newest(ctx)
	resumes := false
	if epoch > 0 {
		resumes, err = c.resumable(ctx, epoch)
	}
	switch {
	case err != nil:
		return 0, err
	case !resumes:
		return 0, c.startNew(ctx, epoch > 0)
	}
	return epoch, c.restart(ctx, epoch)
}

// newest returns the newest epoch whose image is whole, 0 when the program has none.
func (c *carrier) newest(ctx context.Context) (job.Epoch, error) {
	epochs, err := c.step.Newest()
	if err != nil {
		return 0, err
	}
	for _, e := range epochs {
		if _, err := c.images.Committed(e); errors.Is(err, image.ErrVersion) {
			return 0, err
		}
		err := c.Engine.Check(ctx, c.images, e)
		if err == nil {
			return e, nil
		}
		if !errors.Is(err, image.ErrCorrupt) && !errors.Is(err, image.ErrIncomplete) {
			return 0, err
		}
		c.Say(fmt.Sprintf("checkpoint %d is damaged: %v", e, err))
	}
	if len(epochs) > 0 {
		return 0, fmt.Errorf("none of the %d checkpoints in %s can be used", len(epochs), c.step.Dir)
	}
	return 0, nil
}

// startNew starts the program from the beginning; with afresh, on the files as they are.
func (c *carrier) startNew(ctx context.Context, afresh bool) error {
	earlier := ledger.Mark{Outputs: maps.Clone(c.step.Record.Start)} // empty in the first run
	if afresh {
		clear(c.step.Record.ReaderLogs) // they keep the earlier output, which does not come again
	}
	if err := c.openStreams(ctx, nil, true); err != nil {
		return err
	}
	c.report(c.streams.ResumeAppended(&earlier, afresh))
	doubled := c.streams.Duplicates(&earlier, false)
	if afresh {
		c.Say(fmt.Sprintf("starting afresh, as %v", c.conflict)) // after the log was truncated
	} else if err := c.rollBackToStart(ctx); err != nil {
		c.streams.Drop()
		return err
	}
	err := c.checkStart(ctx, afresh)
	if err != nil {
		c.streams.Drop()
		return err
	}
	c.report(doubled)
	if c.Cluster {
		c.space.WarnOfLocalDir()
		err = host.Empty(c.images.Path()) // it is bound to an earlier job, which left no complete image
	} else {
		c.report(job.Notes(job.NoteInfo, startfiles.GroupWarning(ctx, c.Program.Dir)))
		if err = c.space.MakeTemp(); err == nil {
			err = c.packStart()
		}
	}
	if err == nil {
		c.space.Cover()
		c.configureSteps(ctx)
		around := c.around(ctx)
		around.Covered, around.Preflight = c.keepStart, c.Preflight
		c.unproven = c.Preflight && !c.Cluster // a cluster takes that checkpoint by itself
		if d := c.step.Record.StartDir; d != nil && len(d.Changed) > 0 {
			around.StartDir = d
		}
		c.program, err = c.Engine.Start(ctx, c.Launch.Of(c.Program, c.step.Number), around)
	}
	if err != nil {
		c.streams.Drop()
		ranBefore := c.Script != nil && len(c.step.Record.Runs) > 0
		if further, perr := c.step.Progress(); c.Cluster && (further || ranBefore) && perr == nil {
			return c.elsewhere(ctx, errors.Join(err, c.step.Record.RemoveJournals())) // a node may have died meanwhile
		}
		return errors.Join(err, c.step.Forget(ctx))
	}
	return nil
}

func (c *carrier) restart(ctx context.Context, e job.Epoch) error {
	mark := c.step.Record.Marks[e]
	if err := c.openStreams(ctx, &mark, true); err != nil {
		return err
	}
	var notes []job.Note
	var err error
	around := c.around(ctx)
	around.Printed, around.Outside, around.Moved = mark.Printed, mark.Outside, c.space.Moved
	around.Exact, around.OldPrograms = c.step.Record.Exact(e), c.OldPrograms
	c.report(c.streams.ResumeAppended(&mark, around.Exact))
	doubled := c.streams.Duplicates(&mark, around.Exact)
	if c.program, notes, err = c.Engine.Restart(ctx, c.images, e, around); err != nil {
		c.streams.Drop()
		if err = c.notRestarted(e, err); errors.Is(err, job.ErrConflict) {
			return err
		}
		c.unrestored = true
		return c.elsewhere(ctx, err)
	}
	c.earlier = mark.Ran
	again := ""
	if c.streams.Replays {
		again = "; the reader of its pipe gets all output again"
	}
	c.tell("run %d, on %s: goes on from checkpoint %d, taken on %s after %s (%s)%s",
		len(c.step.Record.Runs)+1, host.Name(), e, mark.Node, short(mark.Ran), job.SizeText(mark.Bytes), again)
	c.report(doubled)
	c.report(notes)
	return nil
}

func (c *carrier) around(ctx context.Context) Around {
	stdio, inherited := c.streams.ForProgram()
	return Around{
		Stdio: stdio, Inherited: inherited, Covers: c.covers, Script: c.Script != nil,
		Files: c.step.Record.Files, Temp: c.step.Record.Temp, Scratch: c.step.Record.Scratch.Scope, Step: c.step.Dir, OnConflict: c.OnConflict,
		Polled: system.PolledLimit(ctx, c.System, c.Say),
	}
}

// mostNodes bounds how many nodes are tried for a program that fails to restart.
const mostNodes = 5

// elsewhere has the job run again on another node when the program cannot go on here, as
// processors and kernels differ. With several nodes, any of them may be the cause, whatever err says.
func (c *carrier) elsewhere(ctx context.Context, err error) error {
	r := &c.step.Record
	several := c.Cluster || r.Cluster
	if !several && !errors.Is(err, image.ErrMismatch) || ctx.Err() != nil || c.step.Ledger.Job.ID == "" || len(r.Unfit) == mostNodes {
		return err
	}
	if several { // it may be that another program has the nodes, which would end with this run
		if others, oerr := c.step.Saved(ctx); oerr != nil || len(others) > 0 {
			return errors.Join(err, oerr)
		}
	}
	r.Unfit = append(r.Unfit, host.Name())
	if serr := errors.Join(c.step.Save(), c.exit(ctx)); serr != nil {
		return errors.Join(err, serr)
	}
	if rerr := c.System.Requeue(ctx, !several); rerr != nil {
		return errors.Join(err, rerr)
	}
	c.Say("tried again in another run: " + err.Error())
	return system.ErrSaved
}

// short is a time for people, in two units at most.
func short(d time.Duration) string {
	switch {
	case d >= time.Hour:
		return fmt.Sprintf("%dh%02dm", d/time.Hour, d%time.Hour/time.Minute)
	case d >= time.Minute:
		return fmt.Sprintf("%dm%02ds", d/time.Minute, d%time.Minute/time.Second)
	}
	return fmt.Sprintf("%.1fs", d.Seconds())
}

func (cfg *Config) workspace() *workspace.Space {
	return &workspace.Space{Program: &cfg.Program, Scope: &cfg.Scope, Dir: cfg.Dir, Cluster: cfg.Cluster, Script: cfg.Script != nil, Say: cfg.Say}
}

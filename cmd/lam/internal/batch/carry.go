package batch

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/cmd/lam/internal/batch/replay"
	"github.com/lampause/lampause/cmd/lam/internal/batch/shell"
	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/startfiles"
	"github.com/lampause/lampause/internal/wait"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal"
)

// Config is what Carry works with.
type Config struct {
	System   System
	Engine   Engine
	Dir      string        // outlives the node
	Name     string        // of the step; empty: of the command
	Program  job.Program   // with Argv, Env and Dir
	Stdio    Stdio         // of the script
	Outputs  []Output      // of the script, where they are known better than by the System
	Caller   int           // pid of the command in the script, if that is another process
	Interval time.Duration // between checkpoints
	Margin   time.Duration // the last one begins that long before the end of the run; 0: as measured
	Signals  <-chan os.Signal
	Say      func(text string) // for people, into the job's log
	Quiet    bool              // say only what went wrong
	Cluster  bool              // the program is a job on several nodes, each with temporary files of its own

	Script     Script        // nil unless the program is the whole batch script
	Shell      *shell.Script // that has made the call; nil: its lines are not guarded
	Launch     Launch
	Inherited  Inherited      // of the script; none with Cluster
	Scope      journal.Config // Exempt, AsideLimit, and the Dirs that the user has named
	OnConflict job.OnConflict // what a restart does about files that somebody else has changed
	Afresh     bool           // start from the beginning where job.ConflictRefuse would refuse
	Preflight  bool           // end the program at once unless its first checkpoint can be taken and restored

	OldPrograms []string // directories with earlier builds of lampause, for a checkpoint without a copy

	// HoldTerm keeps SIGTERM from some shells while ending is true, until release. It may be nil.
	HoldTerm func(shells []int, ending func() bool) (release func())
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

// ErrSaved says that the program was checkpointed and goes on in the next run.
var ErrSaved = errors.New("the program goes on in the next run of the job")

// Carry runs the program of one call of lam in a batch script, from its image if it
// has one, until it ends or the run does.
//
// Expected errors: ErrSaved; StopError; those of the engine and of the file system.
func Carry(ctx context.Context, cfg Config) (unix.WaitStatus, error) {
	ctx = context.WithoutCancel(ctx) // Carry handles signals itself
	c := &carrier{Config: cfg}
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
	return status, err
}

func (c *carrier) carry(ctx context.Context) (unix.WaitStatus, error) {
	told, err := c.interruptible(ctx, c.ready)
	if c.step == nil {
		return c.unready(ctx, told, err)
	}
	if err != nil && told != nil {
		if o, oerr := c.System.Outlook(ctx); oerr == nil && o.Fate == Cancelled {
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
	c.early = told
	return c.attend(ctx)
}

// ready finds the step of the call and has its program run, unless it has ended.
func (c *carrier) ready(ctx context.Context) (err error) {
	if c.step, err = c.find(ctx); err != nil {
		return err
	}
	if c.step.Record.Status != nil {
		return c.enter(ctx)
	}
	if err := c.checkRenamed(ctx); err != nil {
		return err
	}
	if err := c.checkRecognised(ctx); err != nil {
		return err
	}
	if err := c.enter(ctx); err != nil {
		return err
	}
	if err := c.installScript(ctx); err != nil {
		return err
	}
	return c.begin(ctx)
}

// find finds the step of the call, and waits until nobody else runs it.
func (cfg *Config) find(ctx context.Context) (*Step, error) {
	j, err := jobOf(ctx, cfg.System, cfg.Say)
	if err == nil {
		j, err = settled(ctx, cfg.Dir, j, cfg.System, cfg.Say)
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
	l, err := OpenLedger(ctx, cfg.Dir, j)
	if err != nil {
		return nil, err
	}
	if j.First || j.sweeps {
		if err := Sweep(ctx, cfg.Dir, cfg.System); err != nil {
			cfg.Say("what jobs that are over left in " + cfg.Dir + " stays: " + err.Error())
		}
	}
	into := ""
	if f, ok, err := regular(cfg.Stdio[1], j.Outputs); err != nil {
		return nil, err
	} else if ok && f.owner == ofCall {
		into = f.path
	}
	call, into := cfg.firstCall(l, into)
	s, err := l.Claim(ctx, cfg.Name, call, into, func(where string) {
		cfg.Say("waiting: the program still runs " + where)
	})
	if err == nil && len(s.beside) > 0 {
		cfg.Say(fmt.Sprintf("%s writes to %s as well: after another run of the job, lines may be missing there or be there twice (give each a file, or write >>)", strings.Join(s.beside, ", "), into))
	}
	return s, err
}

// allOutputs adds the batch system's files to Outputs. A script that redirects itself repeats its first lines there.
func (cfg *Config) allOutputs(ofSystem []Output) []Output {
	all := Job{Outputs: slices.Clone(cfg.Outputs)}
	for _, o := range ofSystem {
		if info, err := os.Stat(o.Path); cfg.Script == nil && err == nil && info.Mode().IsRegular() && !all.isOutput(info) {
			all.Outputs = append(all.Outputs, Output{resolved(o.Path), o.Appends})
		}
	}
	return all.Outputs
}

// patience is how long a batch system may fail to answer when a call in a script begins,
// or after its program was killed. Without that wait the script would go on without
// the program.
const patience = 5 * time.Minute

// jobOf asks the batch system for the job until it answers.
func jobOf(ctx context.Context, s System, say func(string)) (Job, error) {
	for begin, told := time.Now(), false; ; {
		j, err := s.Job(ctx)
		if errors.Is(err, exec.ErrNotFound) {
			return j, fmt.Errorf("%w: add the batch system's commands to PATH in the script", err)
		}
		if err == nil || errors.Is(err, ErrSaved) || ctx.Err() != nil || time.Since(begin) > patience {
			return j, err
		}
		if !told {
			told = true
			say(fmt.Sprintf("waiting up to %v for the batch system: %v", patience, err))
		}
		wait.Sleep(ctx, tryAgain)
	}
}

// goOn tells people how another job can go on with the programs of this one.
func (j *Job) goOn() string {
	return fmt.Sprintf(" (a new job goes on with %s=%s in its environment)", jobVariable, j.ID)
}

// carrier is a call of lam with its program.
type carrier struct {
	Config
	step    *Step
	streams streams
	program Program
	images  *image.JobDir
	watched scriptSignals
	covers  []Mount
	moved   MovedDirs // for a restart
	backlog backlog
	room    roomWatch

	start    time.Time     // of the program in this run
	earlier  time.Duration // how long it ran in earlier runs
	began    time.Time     // of the last checkpoint, or of the program
	boundary time.Time     // of the last checkpoint between steps
	took     time.Duration // the last checkpoint
	latency  time.Duration // of the slowest answer of the batch system
	outlook  Outlook       // as the batch system said last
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

	call    replay.Call
	entered bool           // the history of files counts the step as running
	spoiled []job.Conflict // of the history, with Afresh
	unsaid  []string       // its notes

	suspended atomic.Bool // between SIGTSTP and SIGCONT
	resumes   atomic.Bool // the run is ending, and another will follow

	retries  bool // the script has lost its nodes, and gets another run even without a checkpoint
	rules    Rules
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
func (c *carrier) openStreams(ctx context.Context, from *Mark, writes bool) error {
	c.streams.inherited.own, c.streams.inherited.keep = c.Inherited, c.OnConflict == job.ConflictKeep
	err := c.streams.open(ctx, c.step, c.Stdio, from, writes)
	if len(c.step.notes) > 0 || len(c.step.Record.ReaderLogs) > 0 {
		c.report(c.step.notes)
		_ = c.step.Save() //nolint:errcheck // they are printed, and count in this run
	}
	return err
}

// repeat replays the output of a program that ended in an earlier run, and returns its status.
func (c *carrier) repeat(ctx context.Context) (unix.WaitStatus, error) {
	end, status := c.step.Record.End, unix.WaitStatus(*c.step.Record.Status)
	if err := c.checkResults(); err != nil {
		return status, err
	}
	if err := c.openStreams(ctx, &end, false); err != nil {
		return status, err
	}
	if status == 0 { // restoring its output may have added a finding
		status = c.verdict(status)
	}
	return status, errors.Join(c.streams.started(), c.streams.drain())
}

// begin starts the program, or restarts it from its newest image.
func (c *carrier) begin(ctx context.Context) (err error) {
	if err := c.step.suit(c.Cluster); err != nil {
		return c.elsewhere(ctx, err)
	}
	if c.images, err = c.step.Images(); err != nil {
		return err
	}
	if !c.Cluster {
		_ = c.step.Keep(math.MaxInt) // what a killed run has half written takes the program's room; judge tries again
	}
	run := Run{Node: nodeName(), Began: time.Now()}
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
	err = errors.Join(c.streams.started(), c.step.Save())
	if c.sayUnsaid(); c.step.begun {
		c.observe(ctx, minCopyTime) // what the rollback has changed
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
	earlier := Mark{Outputs: maps.Clone(c.step.Record.Start)} // empty in the first run
	if afresh {
		clear(c.step.Record.ReaderLogs) // they keep the earlier output, which does not come again
	}
	if err := c.openStreams(ctx, nil, true); err != nil {
		return err
	}
	c.resumeAppended(&earlier, afresh)
	doubled := c.streams.doubled(&earlier, false)
	if afresh {
		c.Say(fmt.Sprintf("starting afresh, as %v", c.conflict)) // after the log was truncated
	} else if err := c.rollBackToStart(ctx); err != nil {
		c.streams.drop()
		return err
	}
	err := c.checkStart(ctx, afresh)
	if err != nil {
		c.streams.drop()
		return err
	}
	c.report(doubled)
	if c.Cluster {
		c.warnOfLocalDir()
		err = empty(c.images.Path()) // it is bound to an earlier job, which left no complete image
	} else {
		c.report(job.Notes(job.NoteInfo, startfiles.GroupWarning(ctx, c.Program.Dir)))
		if err = c.makeTemp(); err == nil {
			err = c.packStart()
		}
	}
	if err == nil {
		c.cover()
		c.configureSteps(ctx)
		around := c.around(ctx)
		around.Covered, around.Preflight = c.keepStart, c.Preflight
		c.unproven = c.Preflight && !c.Cluster // a cluster takes that checkpoint by itself
		if d := c.step.Record.StartDir; d != nil && len(d.Changed) > 0 {
			around.StartDir = d
		}
		c.program, err = c.Engine.Start(ctx, c.Launch.Of(c.Program, c.step.number), around)
	}
	if err != nil {
		c.streams.drop()
		ranBefore := c.Script != nil && len(c.step.Record.Runs) > 0
		if further, perr := c.step.progress(); c.Cluster && (further || ranBefore) && perr == nil {
			return c.elsewhere(ctx, errors.Join(err, c.step.Record.final())) // a node may have died meanwhile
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
	around.Printed, around.Outside, around.Moved = mark.Printed, mark.Outside, c.moved
	around.Exact, around.OldPrograms = c.step.Record.exact(e), c.OldPrograms
	c.resumeAppended(&mark, around.Exact)
	doubled := c.streams.doubled(&mark, around.Exact)
	if c.program, notes, err = c.Engine.Restart(ctx, c.images, e, around); err != nil {
		c.streams.drop()
		if err = c.notRestarted(e, err); errors.Is(err, job.ErrConflict) {
			return err
		}
		c.unrestored = true
		return c.elsewhere(ctx, err)
	}
	c.earlier = mark.Ran
	again := ""
	if c.streams.replays {
		again = "; the reader of its pipe gets all output again"
	}
	c.tell("run %d, on %s: goes on from checkpoint %d, taken on %s after %s (%s)%s",
		len(c.step.Record.Runs)+1, nodeName(), e, mark.Node, short(mark.Ran), job.SizeText(mark.Bytes), again)
	c.report(doubled)
	c.report(notes)
	return nil
}

// exact reports whether the program has not run since an epoch.
func (r *Record) exact(e job.Epoch) bool {
	return r.Marks[e].Last && !slices.ContainsFunc(r.Runs, func(run Run) bool { return run.From >= e })
}

func (c *carrier) around(ctx context.Context) Around {
	return Around{
		Stdio: c.streams.program, Inherited: c.streams.inherited.program, Covers: c.covers, Script: c.Script != nil,
		Files: c.step.Record.Files, Temp: c.step.Record.Temp, Scratch: c.step.Record.Scratch.Scope, Step: c.step.Dir, OnConflict: c.OnConflict,
		Polled: polledLimit(ctx, c.System, c.Say),
	}
}

// mostNodes bounds how many nodes are tried for a program that fails to restart.
const mostNodes = 5

// elsewhere has the job run again on another node when the program cannot go on here, as
// processors and kernels differ. With several nodes, any of them may be the cause, whatever err says.
func (c *carrier) elsewhere(ctx context.Context, err error) error {
	r := &c.step.Record
	several := c.Cluster || r.Cluster
	if !several && !errors.Is(err, image.ErrMismatch) || ctx.Err() != nil || c.step.ledger.job.ID == "" || len(r.Unfit) == mostNodes {
		return err
	}
	if several { // it may be that another program has the nodes, which would end with this run
		if others, oerr := c.step.Saved(ctx); oerr != nil || len(others) > 0 {
			return errors.Join(err, oerr)
		}
	}
	r.Unfit = append(r.Unfit, nodeName())
	if serr := errors.Join(c.step.Save(), c.exit(ctx)); serr != nil {
		return errors.Join(err, serr)
	}
	if rerr := c.System.Requeue(ctx, !several); rerr != nil {
		return errors.Join(err, rerr)
	}
	c.Say("tried again in another run: " + err.Error())
	return ErrSaved
}

func nodeName() string {
	name, err := os.Hostname()
	if err != nil {
		return "?"
	}
	return name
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

package nodes

import (
	"cmp"
	"context"
	"errors"
	"net/netip"
	"os"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/batch/internal/carry"
	"github.com/lampause/lampause/batch/internal/ledger"
	"github.com/lampause/lampause/batch/internal/streams"
	"github.com/lampause/lampause/batch/internal/system"
	"github.com/lampause/lampause/engine/undo"
	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/api/control"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/boot/hosts"
	"github.com/lampause/lampause/mpirun"
)

// Engine runs programs for package carry as jobs on several nodes. Each run of a program
// has a cluster of its own.
type Engine struct {
	Caller
	On         hosts.Options // as Caller.ClusterOptions returns them; the caller sets the daemon and its ports
	Allocation system.Allocation
	Extras     Extras // may be nil

	Ranks int
	Args  []string // of mpirun; they may overrule the number of ranks

	// Pods, unless nil, says that the program starts its tasks itself. It runs once, in the first pod.
	Pods []system.Host
	// Hostnames, unless nil, are the names that the program knows its Pods by. They differ where a spare has taken
	// the place of a node that was lost earlier in this run.
	Hostnames []string

	Command []string // that program, which follows Args
	Name    string   // of its job, for lam jobs
	Script  bool     // the program is the batch script

	stdout *os.File // of the script
}

// Extras is what only some batch systems can do for a cluster.
type Extras interface {
	// Heir returns what requeues the job if the node of the script dies. step is where the program is stored.
	Heir(ctx context.Context, step string) hosts.Heir
	// Servers returns job.Script.Servers.
	Servers(ctx context.Context) map[string][]netip.AddrPort
	// NodeTimeout returns how long a node may be silent before the batch system gives it up; 0 if that is unknown.
	NodeTimeout(ctx context.Context) time.Duration
	// Crowded returns a warning if a node has fewer CPUs than ranks, else "".
	Crowded() string
}

// Hear turns the batch system's notice to the nodes into a SIGTERM on signals. stdout is the script's.
func (n *Engine) Hear(signals chan<- os.Signal, stdout *os.File) {
	n.stdout = stdout
	n.On.Told = func() {
		if n.Script { // its carrier watches the signals of steps itself
			return
		}
		select {
		case signals <- unix.SIGTERM:
		default: // enough signals are queued
		}
	}
}

// Start implements carry.Engine.
func (n *Engine) Start(ctx context.Context, p job.Program, a carry.Around) (carry.Program, error) {
	if a.Preflight {
		n.Args = append([]string{"--preflight"}, n.Args...)
	}
	if n.Pods != nil {
		n.Command = p.Argv
	}
	return n.run(ctx, a, p.Env, nil)
}

// Check implements carry.Engine. The nodes check the contents when they read them, all at once.
func (n *Engine) Check(_ context.Context, images *image.JobDir, e job.Epoch) error {
	return eachImage(images, e, func(img *image.Reader) error { return img.BelongsTo(os.Geteuid()) })
}

// eachImage checks the image of each pod of an epoch, up to the first error.
func eachImage(images *image.JobDir, e job.Epoch, check func(*image.Reader) error) error {
	all, err := images.Epochs()
	for _, one := range all {
		for _, pod := range one.Pods {
			if one.Epoch != e || err != nil {
				continue
			}
			var img *image.Reader
			if img, err = images.Open(e, pod); err == nil {
				err = errors.Join(check(img), img.Close())
			}
		}
	}
	return err
}

// Restart implements carry.Engine.
func (n *Engine) Restart(ctx context.Context, images *image.JobDir, e job.Epoch, a carry.Around) (carry.Program, []job.Note, error) {
	p, err := n.run(ctx, a, os.Environ(), &control.Shared{
		Dir: images.Path(), Epoch: e, BatchJob: n.Allocation.ID(), OnConflict: a.OnConflict,
		OldPrograms: strings.Join(a.OldPrograms, ":"), FilesExempt: strings.Join(a.Files.Exempt, "\x00"),
	})
	if apierror.ExitCode(err) == job.ExitConflict {
		err = conflictError{err}
	}
	return p, nil, err
}

// conflictError is a cluster's refusal to restart a program whose files were changed.
type conflictError struct{ error }

func (e conflictError) Unwrap() []error { return []error{e.error, job.ErrConflict} }

// run boots the cluster, and has mpirun start the program or follow it from an epoch on.
func (n *Engine) run(ctx context.Context, a carry.Around, env []string, from *control.Shared) (_ carry.Program, err error) {
	if n.Extras != nil && n.Extras.Crowded() != "" {
		n.Note("%s", n.Extras.Crowded())
	}
	r, err := n.boot(ctx, a, from != nil)
	if err != nil {
		return nil, err
	}
	var pids job.PIDs
	p, release, err := n.Process("lam")
	if err == nil {
		release() // carry.Run handles the signals
		p.Dirs, p.Signals, p.FilesKey, p.Begun, p.Ranks = r.cluster.Dirs, r.signals, a.Files.Key, r.begun.Store, n.Ranks
		p.Environ, p.Become, p.BatchJob = env, nil, n.Allocation.ID()
		if from != nil {
			p.Earlier, err = n.restart(ctx, r.client, *from, a.Printed)
		} else {
			pids, err = choosePIDs(ctx, r.client, a)
		}
	}
	var own streams.Stdio
	if err == nil {
		own, err = a.Stdio.Again() // a.Stdio ends with others
	}
	if err != nil {
		r.end()
		return nil, err
	}
	go func() { _ = ledger.RemoveNodes(a.Step, r.common) }() // only now is it certain that earlier runs are over
	r.files = n.connect(&p, own)
	for fd, f := range r.files {
		f.record, f.log = a.Relays[fd].Record, a.Relays[fd].Log
	}
	ctx, r.stop = context.WithCancel(context.WithoutCancel(ctx))
	covered := make(chan struct{})
	if a.Covered == nil {
		close(covered)
	} else {
		p.Submitting = func(s *job.Spec) error {
			defer close(covered)
			if err := n.describe(ctx, s, a); err != nil {
				return err
			}
			s.PIDs, s.FilesExempt = pids, undo.WithScope(undo.FilesOf(s), a.Files).Exempt
			return a.Covered(ctx, job.FilePolicy(s.Files), undo.FilesOf(s))
		}
	}
	go func() { // ends when stop is called, at the latest
		defer close(r.ended)
		r.follow(ctx, func(ctx context.Context) int { return mpirun.Main(ctx, p, slices.Concat(n.Args, n.Command)) })
		if r.exited.Store(!r.lost); r.lost {
			close(r.gone)
			<-ctx.Done()
		} else if err := r.finishOutput(); err != nil {
			n.Note("%v", err)
			r.status = cmp.Or(r.status, job.ExitInternal<<8)
		}
		r.end()
		for _, f := range own {
			_ = f.Close() // the program's output ends
		}
	}()
	select { // a.Covered must not run beside the caller
	case <-covered:
	case <-r.gone:
	case <-r.ended:
	}
	return r, nil
}

// choosePIDs returns the process ids of a program that starts in a cluster.
func choosePIDs(ctx context.Context, cluster *control.Client, a carry.Around) (job.PIDs, error) {
	nodes, err := cluster.Nodes(ctx)
	if err != nil {
		return job.PIDs{}, lostError{err}
	}
	var all []int
	for i := range nodes {
		all = append(all, nodes[i].PIDMax)
	}
	return a.PIDs(job.SmallestPIDMax(all))
}

// boot starts the cluster of a run.
func (n *Engine) boot(ctx context.Context, a carry.Around, resumes bool) (r *nodesProgram, err error) {
	r = &nodesProgram{common: n.commonDir(a.Step, resumes), signals: make(chan os.Signal, 16), gone: make(chan struct{}), ended: make(chan struct{})}
	r.script, r.watcher, r.suspends = n.Script, n.newWatcher(ctx), n.Extras == nil
	on, heir := n.On, hosts.Heir{}
	if on.SharedDir = a.Step; n.Extras != nil {
		heir = n.Extras.Heir(ctx, a.Step)
	}
	on.Daemon = slices.Concat(on.Daemon, []string{"--keep-superseded", "--common-dir=" + r.common}, polledArgs(a.Polled, len(on.Hosts)), r.watcher.daemonArgs(n.Script))
	if r.cluster, err = hosts.Hold(ctx, on, heir); err != nil {
		r.removeCommon()
		if apierror.CodeOf(err) == apierror.Unavailable {
			err = lostError{err}
		}
		return nil, err
	}
	r.client = r.cluster.Dirs.Client()
	r.watcher.cluster, r.watcher.ends = r.client, r.cluster.Ends
	return r, nil
}

// lostError is the failure of a boot that may succeed on other nodes.
type lostError struct{ error }

func (e lostError) Unwrap() []error { return []error{e.error, carry.ErrLost} }

// restart starts the program from where it is stored.
func (n *Engine) restart(ctx context.Context, c *control.Client, from control.Shared, printed string) (e mpirun.Earlier, err error) {
	if e.Printed, err = control.ParseCursor(printed); err != nil {
		return e, err
	}
	defer time.AfterFunc(3*time.Second, func() {
		n.Note("waiting until it is certain that the program runs nowhere else, which may take a minute")
	}).Stop()
	is, err := c.RestartFrom(ctx, from)
	if apierror.CodeOf(err) == apierror.NoRoom { // fewer nodes than before
		from.NoSpare = job.NoSpareShare
		is, err = c.RestartFrom(ctx, from)
	}
	e.Job = is.Job
	return e, err
}

package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/cmd/lam/internal/batch"
	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/control"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/hosts"
	"github.com/lampause/lampause/mpirun"
)

// heir returns the command that takes over if the node of the batch script dies: the job's other steps live
// on, and nothing else would end the job. stdout is the script's, and step is the directory where the program
// is stored.
func (a *App) heir(ctx context.Context, on hosts.Options, stdout *os.File, step string) hosts.Heir {
	slurm, _ := batch.NewSlurm(a.Env.Get)
	said := filepath.Join(slurm.Home(), "slurm-"+slurm.ID()+".out")
	if all := batch.ScriptOutputs(a.Env.Get); len(all) > 0 && regular(all[0].Path) {
		said = all[0].Path
	}
	out, err := os.Readlink(fmt.Sprintf("/proc/self/fd/%d", stdout.Fd()))
	if err != nil || !regular(out) {
		out = said
	}
	node := a.Env.Get("SLURMD_NODENAME")
	lam, err := os.Executable()
	if err != nil {
		lam = "lam"
	}
	o, err := slurm.Outlook(ctx)
	if err != nil {
		o.Grace = cmp.Or(o.Grace, graceUsual)
	}
	return hosts.Heir{Of: job.NodeID(node), Grace: o.Grace, Command: []string{
		"env", "LAM_RUNTIME_DIR=" + on.RuntimeDir, "LAM_STATE_DIR=" + on.StateDir, lam, "heir", node, out + ".lam", said, step,
	}}
}

// graceUsual is the time from the first signal to the end where Slurm does not say it: its default.
const graceUsual = 30 * time.Second

func regular(path string) bool {
	info, err := os.Stat(path)
	return err == nil && info.Mode().IsRegular()
}

// newHeir is the command that a node of lam srun runs when lam srun is gone before its program has ended.
func newHeir(a *App) *cobra.Command {
	return &cobra.Command{
		Use: "heir NODE OUTPUT MESSAGES STORED [" + hosts.Leaving + "]", Hidden: true, Args: cobra.RangeArgs(4, 5),
		Short: "Follow the program of a lam srun that is gone to its end",
		RunE: func(cmd *cobra.Command, args []string) error {
			said, err := a.create(args[2], os.O_APPEND)
			if err != nil {
				return err
			}
			defer func() { _ = said.Close() }()
			a.Stderr = said
			ctx, stop := signal.NotifyContext(context.WithoutCancel(cmd.Context()), unix.SIGTERM)
			defer stop()
			told := make(chan struct{}, 1)
			if len(args) == 5 {
				told <- struct{}{}
				stop()
			}
			release := batch.Attended(args[3])
			defer release()
			code, err := a.follow(context.WithoutCancel(ctx), args, told)
			leaving := len(args) == 5 || ctx.Err() != nil
			if err != nil && !leaving {
				return err // it is unknown whether the program has ended
			}
			ctx = context.WithoutCancel(ctx)
			script, stored := job.NodeID(args[0]), filepath.Dir(filepath.Dir(args[3])) // of all jobs
			goesOn := err != nil || code == job.ExitCheckpoint || leaving && code != 0
			left := leaving // another process ends the job
			switch {
			case !goesOn:
				a.endAlone(ctx, script, args[3], code)
				if !leaving {
					goesOn, left = a.besides(ctx, args[3])
				}
			case !leaving:
				a.adopt(ctx, script, args[3])
			}
			release()
			if !leaving {
				if err := a.stillAlone(ctx, script); err != nil {
					return err
				}
			}
			return a.giveBack(ctx, stored, goesOn, left)
		},
	}
}

// create opens path for writing, else a file of that name in the submit directory, else /dev/null: the
// directory may have existed only on the lost node, and the program goes on regardless.
func (a *App) create(path string, how int) (f *os.File, err error) {
	for _, p := range []string{path, filepath.Join(a.Env.Get("SLURM_SUBMIT_DIR"), filepath.Base(path)), os.DevNull} {
		if f, err = os.OpenFile(p, os.O_CREATE|os.O_WRONLY|how, 0o644); err == nil {
			break
		}
	}
	return f, err
}

// follow writes the whole output of the program to a file, and returns its exit code;
// job.ExitCheckpoint if it did not end by itself. Meanwhile its checkpoints are stored. args are
// those of the command.
//
// Expected errors: those of a cluster that does not answer; the program may go on.
func (a *App) follow(ctx context.Context, args []string, told <-chan struct{}) (code int, err error) {
	script, output := args[0], args[1]
	client, err := a.Client()
	if err != nil {
		return 0, err
	}
	client.Old = false // a stale answer could suggest that the program had not begun
	jobs, err := client.Jobs(ctx)
	if err != nil {
		return 0, err
	}
	if len(jobs) == 0 {
		a.note("%s has died with the batch script, before the program began", script)
		return job.ExitCheckpoint, nil // earlier runs may have stored it
	}
	out, err := a.create(output, os.O_TRUNC)
	if err != nil {
		return 0, err
	}
	defer func() { _ = out.Close() }()
	p, release, err := a.process("lam")
	if err != nil {
		return 0, err
	}
	defer release()
	if len(told) == 0 {
		a.note("%s has died with the batch script; the program goes on, and writes to %s", script, out.Name())
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	running, end := context.WithCancel(ctx)
	defer end()
	stored := make(chan struct{})
	p.Stdout, p.Signals = out, a.attend(running, client, jobs[0].Job, args, oneEnd(ctx, p.Signals, told), stored)
	code = mpirun.Attach(ctx, p, jobs[0].Job, mpirun.AttachOptions{FromStart: true})
	end()
	<-stored
	is, err := client.Job(ctx, jobs[0].Job)
	if err != nil || !is.State.Final() {
		return 0, cmp.Or(err, errors.New("the program goes on"))
	}
	if code != 0 && !is.Own {
		code = job.ExitCheckpoint
	}
	a.note("the program has ended with %d, and the script before it; all of its output is in %s", code, out.Name())
	return code, nil
}

// attend stores checkpoints of a program for its step, while it runs and when a signal announces the end of
// the run; args are those of the command. It returns the signals to forward to the ranks, and closes stored
// when it is done with the step.
func (a *App) attend(ctx context.Context, c *control.Client, id job.ID, args []string, signals <-chan os.Signal, stored chan<- struct{}) <-chan os.Signal {
	out, leave := make(chan os.Signal), make(chan struct{})
	go func() {
		defer close(stored)
		slurm, _ := batch.NewSlurm(a.Env.Get)
		say := func(text string) { a.note("%s", text) }
		err := batch.AttendAlone(ctx, slurm, leave, say, func(ctx context.Context, last bool) error {
			if err := alone(ctx, c, job.NodeID(args[0])); err != nil {
				return err
			}
			store := c.CheckpointTo
			if last {
				store = c.VacateTo
			}
			return batch.Adopt(ctx, args[3], func(ctx context.Context, images *image.JobDir, printed string) (batch.Saved, error) {
				return storedSince(ctx, store, id, images, printed)
			})
		})
		if err != nil && ctx.Err() == nil && !errors.Is(err, errBack) {
			a.note("no last checkpoint: %v", err)
			select {
			case out <- unix.SIGTERM:
			case <-ctx.Done():
			}
		}
	}()
	go func() {
		for told := false; ; {
			select {
			case s := <-signals:
				if s == unix.SIGTERM && !told {
					told = true
					close(leave)
					continue
				}
				select {
				case out <- s:
				case <-ctx.Done():
				}
			case <-ctx.Done():
				return
			}
		}
	}()
	return out
}

// errBack says that the node of the script, presumed lost, may be alive.
var errBack = errors.New("is back with the batch script, which goes on itself")

// alone makes sure that the node of the script is still dead.
//
// Expected errors: errBack; those of a cluster that does not answer.
func alone(ctx context.Context, c *control.Client, script job.NodeID) error {
	nodes, err := c.Nodes(ctx)
	if err == nil && !slices.ContainsFunc(nodes, func(n control.Node) bool { return n.Node == script && n.State == "dead" }) {
		err = fmt.Errorf("%s %w", script, errBack)
	}
	return err
}

// stillAlone tells the user when the node of the script may be there after all, and with it the
// script.
//
// Expected errors: those of alone.
func (a *App) stillAlone(ctx context.Context, script job.NodeID) error {
	client, err := a.Client()
	if err == nil {
		client.Old = false
		err = alone(ctx, client, script)
	}
	if err != nil {
		a.note("%v", err)
	}
	return err
}

// adopt stores the newest checkpoint of the program, which has ended for want of nodes.
func (a *App) adopt(ctx context.Context, script job.NodeID, step string) {
	client, err := a.Client()
	if err == nil {
		client.Old = false
		err = alone(ctx, client, script)
	}
	if err == nil {
		err = batch.Adopt(ctx, step, func(ctx context.Context, images *image.JobDir, printed string) (batch.Saved, error) {
			jobs, err := client.Jobs(ctx)
			if err != nil || len(jobs) == 0 {
				return batch.Saved{}, err
			}
			return remains(ctx, client, jobs[0].Job, images, printed)
		})
	}
	if err != nil && !errors.Is(err, errBack) {
		a.note("the checkpoints on the nodes are lost with them: %v", err)
	}
}

// endAlone records the end of the program, in case the job is run again for other programs.
func (a *App) endAlone(ctx context.Context, script job.NodeID, step string, code int) {
	p, release, err := a.process("lam")
	if err != nil {
		a.note("%v", err)
		return
	}
	defer release()
	client, err := a.Client()
	var jobs []control.Job
	if err == nil {
		client.Old = false
		err = alone(ctx, client, script)
	}
	if err == nil {
		jobs, err = client.Jobs(ctx)
	}
	if err == nil && len(jobs) > 0 {
		err = batch.EndAlone(step, unix.WaitStatus(code<<8), func(printed string, out, errs *os.File) error { //nolint:gosec // an exit code
			since, err := control.ParseCursor(printed)
			if err != nil {
				return err
			}
			p.Stdout, p.Stderr = out, errs
			return mpirun.Rest(ctx, p, jobs[0].Job, since)
		})
	}
	if err != nil && !errors.Is(err, errBack) {
		a.note("should the job be run again for others, so is this program: %v", err)
	}
}

// besides reports whether the job has to be run again for programs that ran beside the one that has
// ended, or is left to the processes that attend them.
func (a *App) besides(ctx context.Context, step string) (again, left bool) {
	slurm, _ := batch.NewSlurm(a.Env.Get)
	attended, others, err := batch.Beside(ctx, slurm, step)
	if err != nil {
		a.note("whether other programs of the job have ended is not known: %v", err)
	} else if attended+others > 0 {
		a.note("other programs of the job have not ended: %d", attended+others)
	}
	return err != nil || attended == 0 && others > 0, err == nil && attended > 0
}

// giveBack halts the nodes and cancels the Slurm job, unless Slurm is ending it already. The job's stored
// state is removed, unless the program goes on: then the job is requeued, if there is a checkpoint to
// continue from. With left, other processes end the job.
func (a *App) giveBack(ctx context.Context, stored string, goesOn, left bool) error {
	client, err := a.Client()
	if err != nil {
		return err
	}
	client.Old = false
	if _, err := client.Halt(ctx, control.Halt{Purge: !goesOn && !left}); err != nil {
		a.note("%v", err) // Slurm ends them
	}
	slurm, _ := batch.NewSlurm(a.Env.Get)
	if goesOn {
		again, err := batch.Rescue(ctx, slurm, stored, true)
		if err != nil {
			a.note("%v", err)
		}
		if again {
			a.note("the job is run again, and goes on from its last checkpoint")
			return nil
		}
	}
	if left {
		return nil
	}
	if !goesOn {
		if err := batch.Forget(ctx, slurm, stored); err != nil {
			a.note("what is stored of the job in %s stays: %v", stored, err)
		}
	}
	if err := slurm.Cancel(ctx); err != nil {
		a.note("%v", err)
	}
	return nil
}

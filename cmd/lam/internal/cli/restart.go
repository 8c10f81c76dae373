package cli

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/lampause/lampause/cli/cmdline"
	"github.com/lampause/lampause/cli/cmdline/fileflags"
	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/api/control"
	"github.com/lampause/lampause/internal/base/wait"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/mpirun"
	"github.com/lampause/lampause/process/helper"
)

const restartLong = `Resume a stopped job from its newest checkpoint, or from EPOCH. This also works after a
new "lam boot", if the nodes still hold the images. They are verified first; if one is
damaged on all its nodes, the previous checkpoint is used.

DIR is a directory written by "lam checkpoint --to" or "lam vacate --to". The job then
gets a new number. Only its owner can restart it, and only if it runs nowhere else: the
command waits up to 15 seconds after "lam halt", and a minute after the loss of a
cluster, whose nodes must be off. Once a job has run under another number or in another
cluster, restart it by DIR.

If somebody has changed the job's files since it stopped, the command lists them and
ends with 65. The checkpoint stays usable: repeat the command with --keep-changed or
--set-aside-changed.

On a terminal the command shows its progress, and returns when the ranks run; Ctrl-C
ends only the wait. Elsewhere it returns after 10 seconds at most.`

// restartCommand is lam restart, with its flags.
type restartCommand struct {
	app     *App
	attach  bool
	noSpare string
	on      job.OnConflict
}

func newRestart(a *App) *cobra.Command {
	r := &restartCommand{app: a}
	cmd := &cobra.Command{
		Use:     "restart JOB[@EPOCH] | DIR[@EPOCH]",
		Short:   "Start an ended or vacated job again from its images",
		Long:    restartLong,
		Example: "  lam restart 3\n  lam restart 3@12\n  lam restart /scratch/me/run7",
		Args:    cmdline.Exactly("JOB[@EPOCH] or DIR[@EPOCH]"),
		RunE:    r.run,
	}
	cmd.Flags().BoolVar(&r.attach, "attach", false, "show the job's output and end with its exit code, as mpirun does")
	cmd.Flags().StringVar(&r.noSpare, "no-spare", "", "new `POLICY`, as for mpirun: wait, share or abort; share allows fewer nodes than before")
	fileflags.Choice(cmd.Flags(), &r.on)
	return cmd
}

func (r *restartCommand) run(cmd *cobra.Command, args []string) error {
	is, err := r.restart(cmd.Context(), args[0])
	if err != nil {
		return fileflags.Explain(err, "To start afresh instead, run the program with mpirun.")
	}
	if !r.attach {
		r.watchRestart(cmd.Context(), is.Job)
		if err := r.awaitRefusal(cmd.Context(), is.Job); err != nil { // it says what to do
			return err
		}
	}
	if is.Normal != "" {
		r.app.Note("job %v was urgent, and goes on as a normal one: %s", is.Job, is.Normal)
	}
	printed, err := control.ParseCursor(is.Printed)
	if err != nil {
		return err
	}
	unread, err := control.ParseCursor(is.Unread)
	if err != nil {
		return err
	}
	dirs, err := r.app.Dirs()
	if err != nil {
		return err
	}
	mpirun.Renumbered(dirs, is.Job, printed, unread, func(id job.ID) string { return r.keyOf(cmd.Context(), id) })
	mpirun.Restarted(dirs, is.Job, printed, unread)
	switch {
	case r.attach:
		if r.watchRestart(cmd.Context(), is.Job); cmd.Context().Err() != nil {
			return cmdline.WithExit(128+int(syscall.SIGINT), fmt.Errorf("job %v goes on restarting: `lam attach %[1]v` shows its output, `lam kill %[1]v` ends it", is.Job))
		}
		return r.app.attach(cmd.Context(), is.Job, mpirun.AttachOptions{})
	case r.app.Format == cmdline.FormatJSON:
		return r.app.EmitJSON(control.Submitted{Job: is.Job, Normal: is.Normal})
	}
	return r.app.Say("job %v: restarting", is.Job)
}

// keyOf returns the key of a job's submission, or "" if that is not known.
func (r *restartCommand) keyOf(ctx context.Context, id job.ID) string {
	c, err := r.app.Client()
	if err != nil {
		return ""
	}
	is, _ := c.Job(ctx, id) //nolint:errcheck // the key is empty then
	return is.Key
}

// restart starts a job that is named by number, or by the directory of its checkpoints.
func (r *restartCommand) restart(ctx context.Context, what string) (is control.Submitted, err error) {
	dir, epoch, err := dirArg(what)
	id := job.ID(0)
	if err == nil && dir == "" {
		word, _, _ := strings.Cut(what, "@")
		err = r.app.withJob(ctx, jobWord{word: word}, refuseBatchJob(word, "`lam resume` continues it"), func(*control.Client, job.ID) (err error) {
			id, epoch, err = epochArg(what)
			return err
		})
	}
	if err != nil {
		return is, err
	}
	c, err := r.app.Client()
	if err != nil {
		return is, err
	}
	if err := r.awaitClient(ctx, c, id); err != nil {
		return is, err
	}
	defer time.AfterFunc(3*time.Second, func() {
		r.app.Note("waiting until it is certain that the job runs nowhere else, which may take a minute. If its cluster was lost, make sure that the nodes are off")
	}).Stop()
	how := control.Shared{Dir: dir, Epoch: epoch, NoSpare: r.noSpare, OnConflict: r.on, OldPrograms: strings.Join(helper.Dirs(r.app.Env.Get), ":")}
	if dir != "" {
		return c.RestartFrom(ctx, how)
	}
	return c.RestartJob(ctx, id, how)
}

// awaitRefusal gives the nodes of a restarted job some seconds to check its inputs, and returns their refusal.
// A later one shows in `lam job`.
func (r *restartCommand) awaitRefusal(ctx context.Context, id job.ID) error {
	const limit, poll = 10 * time.Second, 50 * time.Millisecond
	c, err := r.app.Client()
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	j, err := c.Job(ctx, id)
	for err == nil && j.State == job.Recovering {
		time.Sleep(poll)
		j, err = c.Job(ctx, id)
	}
	if err == nil && j.NoSpace {
		return apierror.New(apierror.NoSpace, "job %v: %s", id, j.Reason).WithExit(job.ExitConflict)
	}
	if err == nil && j.ExitCode != nil && *j.ExitCode == job.ExitConflict {
		return cmdline.WithExit(job.ExitConflict, fmt.Errorf("job %v: %s", id, j.Reason))
	}
	return nil
}

// awaitClient waits until the mpirun of a job has printed the rest of its output, if the job has ended.
func (r *restartCommand) awaitClient(ctx context.Context, c *control.Client, id job.ID) error {
	dirs, err := r.app.Dirs()
	if err != nil || id == 0 {
		return err
	}
	return mpirun.AwaitClient(ctx, dirs, id, func() bool {
		is, err := c.Job(ctx, id)
		return err == nil && is.State.Final()
	})
}

// watchRestart shows the progress of a restarted job until its ranks run, or it ends or waits for a spare.
// Where nobody would see that, it returns at once.
func (r *restartCommand) watchRestart(ctx context.Context, id job.ID) {
	c, err := r.app.Client()
	if err != nil {
		return
	}
	defer r.app.showProgress(ctx, awaited{job: id})()
	for r.app.ProgressLine().Visible() {
		if p, err := c.Progress(ctx, id, nil); err != nil || !p.Recovering || !wait.Sleep(ctx, 100*time.Millisecond) {
			return
		}
	}
}

// dirArg reads DIR or DIR@EPOCH; dir is "" when the text names no directory.
func dirArg(text string) (dir string, epoch job.Epoch, err error) {
	dir = text
	if at := strings.LastIndexByte(text, '@'); at > 0 {
		if n, err := strconv.ParseUint(text[at+1:], 10, 64); err == nil && n > 0 {
			dir, epoch = text[:at], job.Epoch(n)
		}
	}
	if _, err := job.ParseID(dir); err == nil {
		return "", 0, nil
	}
	if _, err := os.Stat(dir); err != nil && !strings.Contains(dir, "/") {
		return "", 0, nil
	}
	dir, err = filepath.Abs(dir)
	return dir, epoch, err
}

// epochArg reads JOB or JOB@EPOCH; epoch 0 stands for the newest.
func epochArg(text string) (job.ID, job.Epoch, error) {
	name, number, given := strings.Cut(text, "@")
	id, err := jobArg(name)
	if err != nil || !given {
		return id, 0, err
	}
	n, err := strconv.ParseUint(number, 10, 64)
	if err != nil || n == 0 {
		return 0, 0, cmdline.Usage("epoch %q: not a positive number (lam job %v lists them)", number, id)
	}
	return id, job.Epoch(n), nil
}

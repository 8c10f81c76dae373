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

	"github.com/lampause/lampause/internal/apierror"
	"github.com/lampause/lampause/internal/cmdline"
	"github.com/lampause/lampause/internal/cmdline/fileflags"
	"github.com/lampause/lampause/internal/control"
	"github.com/lampause/lampause/internal/state/helper"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/mpirun"
)

const checkpointLong = `Take a checkpoint, and return when it is committed: every image is durable on as many
nodes as the job asks for. If it fails, the command gives the reason and ends with 70,
and the job runs on.

Shared directories:
Images are normally on the nodes' own disks. --to also stores them in a directory that
all nodes see, from which "lam restart DIR" starts the job on any cluster. A job has one
DIR, which holds nothing else. Only changes are written. DIR keeps two checkpoints, and
needs room for a third.

The journal of the job's files grows until the next checkpoint is stored in DIR. It is
discarded when less than a tenth of its disk is free; a restart from DIR then cannot
roll files back.

So that the job never runs on two clusters, its ranks are paused once DIR has been
unwritable or unmounted for 45 seconds. You may remove DIR at any time. If the job never
finished, also remove the .lampause-* directory beside its files.`

func newCheckpoint(a *App) *cobra.Command {
	var to string
	cmd := &cobra.Command{
		Use:   "checkpoint JOB",
		Short: "Take a checkpoint of a job now",
		Long:  checkpointLong,
		Args:  exactly("JOB"),
		RunE: func(cmd *cobra.Command, args []string) error {
			return a.withJob(args[0], func(c *control.Client, id job.ID) error {
				if to != "" {
					return a.store(cmd, id, to, c.CheckpointTo)
				}
				stop := a.showProgress(cmd.Context(), awaited{job: id})
				done, err := c.Checkpoint(cmd.Context(), id)
				if stop(); err != nil {
					return err
				}
				if a.Format == cmdline.FormatJSON {
					return a.EmitJSON(done)
				}
				return a.Say("job %v: %v", id, done)
			})
		},
	}
	cmd.Flags().StringVar(&to, "to", "", "also store the checkpoint in `DIR`, which all nodes must see")
	return cmd
}

// store stores a checkpoint of a job in a shared directory, and says so.
func (a *App) store(cmd *cobra.Command, id job.ID, dir string, do func(context.Context, job.ID, string) (control.Checkpointed, error)) error {
	dir, err := filepath.Abs(dir)
	if err != nil {
		return fmt.Errorf("--to: %w", err)
	}
	stop := a.showProgress(cmd.Context(), awaited{job: id, stores: true})
	done, err := do(cmd.Context(), id, dir)
	if stop(); err != nil {
		return err
	}
	if a.Format == cmdline.FormatJSON {
		return a.EmitJSON(done)
	}
	return a.Say("job %v: epoch %d is in %s, %s, of which %s had to be written, stall %.1f ms",
		id, done.Epoch, done.Dir, job.SizeText(done.Bytes), job.SizeText(done.Stored), done.StallMS)
}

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

func newRestart(a *App) *cobra.Command {
	var attach bool
	var noSpare string
	var on job.OnConflict
	cmd := &cobra.Command{
		Use:     "restart JOB[@EPOCH] | DIR[@EPOCH]",
		Short:   "Start an ended or vacated job again from its images",
		Long:    restartLong,
		Example: "  lam restart 3\n  lam restart 3@12\n  lam restart /scratch/me/run7",
		Args:    exactly("JOB[@EPOCH] or DIR[@EPOCH]"),
		RunE: func(cmd *cobra.Command, args []string) error {
			is, err := a.restart(cmd.Context(), args[0], noSpare, on)
			if err != nil {
				return fileflags.Explain(err, "To start afresh instead, run the program with mpirun.")
			}
			if !attach {
				a.watchRestart(cmd.Context(), is.Job)
				if err := a.awaitRefusal(cmd.Context(), is.Job); err != nil { // it says what to do
					return err
				}
			}
			if is.Normal != "" {
				a.Note("job %v was urgent, and goes on as a normal one: %s", is.Job, is.Normal)
			}
			printed, err := control.ParseCursor(is.Printed)
			if err != nil {
				return err
			}
			unread, err := control.ParseCursor(is.Unread)
			if err != nil {
				return err
			}
			dirs, err := a.Dirs()
			if err != nil {
				return err
			}
			mpirun.Renumbered(dirs, is.Job, printed, unread, func(id job.ID) string { return a.keyOf(cmd.Context(), id) })
			mpirun.RestartedUnread(dirs, is.Job, printed, unread)
			switch {
			case attach:
				if a.watchRestart(cmd.Context(), is.Job); cmd.Context().Err() != nil {
					return cmdline.WithExit(128+int(syscall.SIGINT), fmt.Errorf("job %v goes on restarting: `lam attach %[1]v` shows its output, `lam kill %[1]v` ends it", is.Job))
				}
				return a.attach(cmd.Context(), is.Job, mpirun.AttachOptions{})
			case a.Format == cmdline.FormatJSON:
				return a.EmitJSON(control.Submitted{Job: is.Job, Normal: is.Normal})
			}
			return a.Say("job %v: restarting", is.Job)
		},
	}
	cmd.Flags().BoolVar(&attach, "attach", false, "show the job's output and end with its exit code, as mpirun does")
	cmd.Flags().StringVar(&noSpare, "no-spare", "", "new `POLICY`, as for mpirun: wait, share or abort; share allows fewer nodes than before")
	fileflags.Choice(cmd.Flags(), &on)
	return cmd
}

// keyOf returns the key of a job's submission, or "" if that is not known.
func (a *App) keyOf(ctx context.Context, id job.ID) string {
	c, err := a.Client()
	if err != nil {
		return ""
	}
	is, _ := c.Job(ctx, id) //nolint:errcheck // the key is empty then
	return is.Key
}

// restart starts a job that is named by number, or by the directory of its checkpoints.
func (a *App) restart(ctx context.Context, what, noSpare string, on job.OnConflict) (is control.Submitted, err error) {
	dir, epoch, err := dirArg(what)
	id := job.ID(0)
	if err == nil && dir == "" {
		id, epoch, err = epochArg(what)
	}
	if err != nil {
		return is, err
	}
	c, err := a.Client()
	if err != nil {
		return is, err
	}
	if err := a.awaitClient(ctx, c, id); err != nil {
		return is, err
	}
	defer time.AfterFunc(3*time.Second, func() {
		a.Note("waiting until it is certain that the job runs nowhere else, which may take a minute. If its cluster was lost, make sure that the nodes are off")
	}).Stop()
	how := control.Shared{Dir: dir, Epoch: epoch, NoSpare: noSpare, OnConflict: on, OldPrograms: strings.Join(helper.Dirs(a.Env.Get), ":")}
	if dir != "" {
		return c.RestartFrom(ctx, how)
	}
	return c.RestartJob(ctx, id, how)
}

// awaitRefusal gives the nodes of a restarted job some seconds to check its inputs, and returns their refusal.
// A later one shows in `lam job`.
func (a *App) awaitRefusal(ctx context.Context, id job.ID) error {
	const limit, poll = 10 * time.Second, 50 * time.Millisecond
	c, err := a.Client()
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

// withJob calls do with a client and the job that the command line names.
//
// Expected errors: a usage error of the name; those of Client and of do.
func (a *App) withJob(name string, do func(*control.Client, job.ID) error) error {
	id, err := jobArg(name)
	if err != nil {
		return err
	}
	c, err := a.Client()
	if err != nil {
		return err
	}
	return do(c, id)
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

func newSuspend(a *App) *cobra.Command {
	return a.verb(control.Suspend, "Stop the ranks of a job where they are",
		`Pause the ranks of a job until "lam resume". They keep their memory and their nodes;
no checkpoint is taken.`)
}

func newVacate(a *App) *cobra.Command {
	var to string
	cmd := a.verb(control.Vacate, "Checkpoint a job and free its nodes",
		`Take a checkpoint, end the ranks and free the nodes. The job's mpirun ends with 75, and
"lam restart" resumes the job. --to works as for "lam checkpoint"; if storing fails, the
job runs on.`)
	cmd.Flags().StringVar(&to, "to", "", "also store the checkpoint in `DIR`, which all nodes must see")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		return a.withJob(args[0], func(c *control.Client, id job.ID) error {
			if to != "" {
				return a.store(cmd, id, to, c.VacateTo)
			}
			defer a.showProgress(cmd.Context(), awaited{job: id})()
			return c.Do(cmd.Context(), id, control.Vacate)
		})
	}
	return cmd
}

func newKill(a *App) *cobra.Command {
	return a.verb(control.Kill, "End a job at once", `Kill all ranks of a job and remove its images.`)
}

// verb makes a command that gives an order to a job and prints nothing.
func (a *App) verb(v control.Verb, short, long string) *cobra.Command {
	return &cobra.Command{
		Use:   string(v) + " JOB",
		Short: short,
		Long:  long,
		Args:  exactly("JOB"),
		RunE: func(cmd *cobra.Command, args []string) error {
			return a.withJob(args[0], func(c *control.Client, id job.ID) error { return c.Do(cmd.Context(), id, v) })
		},
	}
}

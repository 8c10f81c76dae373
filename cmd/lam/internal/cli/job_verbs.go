package cli

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/lampause/lampause/cmd/lam/internal/cli/fileflags"
	"github.com/lampause/lampause/internal/control"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/mpirun"
)

func newCheckpoint(a *App) *cobra.Command {
	var to string
	cmd := &cobra.Command{
		Use:   "checkpoint JOB",
		Short: "Take a checkpoint of a job now",
		Long: `Take a checkpoint now, whatever the job's interval. Returns once the epoch is committed.
With --to it is also stored in a directory that all nodes see, such as one of NFS or
Lustre, from which "lam restart DIR" starts the job on any cluster.`,
		Args: exactly("JOB"),
		RunE: func(cmd *cobra.Command, args []string) error {
			return a.withJob(args[0], func(c *control.Client, id job.ID) error {
				if to != "" {
					return a.store(cmd, id, to, c.CheckpointTo)
				}
				done, err := c.Checkpoint(cmd.Context(), id)
				if err != nil {
					return err
				}
				if a.Format == formatJSON {
					return a.emitJSON(done)
				}
				return a.say("job %v: %v", id, done)
			})
		},
	}
	cmd.Flags().StringVar(&to, "to", "", "directory that all nodes see, for the checkpoints of this job alone")
	return cmd
}

// store stores a checkpoint of a job in a shared directory, and says so.
func (a *App) store(cmd *cobra.Command, id job.ID, dir string, do func(context.Context, job.ID, string) (control.Checkpointed, error)) error {
	dir, err := filepath.Abs(dir)
	if err != nil {
		return fmt.Errorf("--to: %w", err)
	}
	done, err := do(cmd.Context(), id, dir)
	if err != nil {
		return err
	}
	if a.Format == formatJSON {
		return a.emitJSON(done)
	}
	return a.say("job %v: epoch %d is in %s, %s, of which %s had to be written, stall %.1f ms",
		id, done.Epoch, done.Dir, job.SizeText(done.Bytes), job.SizeText(done.Stored), done.StallMS)
}

func newRestart(a *App) *cobra.Command {
	var attach bool
	var noSpare string
	var on job.OnConflict
	cmd := &cobra.Command{
		Use:   "restart JOB[@EPOCH] | DIR[@EPOCH]",
		Short: "Start an ended or vacated job again from its images",
		Long: `Start a job that has ended again from the images of its newest committed epoch,
or of EPOCH, on any nodes that there are; also on a cluster that has never seen
the job, as long as its nodes hold the images. With DIR the images come from where
"lam checkpoint JOB --to DIR" has stored them, and the job gets a new number.
"lam attach JOB" shows what it prints from there on.`,
		Example: "  lam restart 3\n  lam restart 3@12\n  lam restart /scratch/me/run7",
		Args:    exactly("JOB[@EPOCH] or DIR[@EPOCH]"),
		RunE: func(cmd *cobra.Command, args []string) error {
			is, err := a.restart(cmd.Context(), args[0], noSpare, on)
			if err == nil && !attach {
				err = a.awaitRefusal(cmd.Context(), is.Job)
			}
			if err != nil {
				return fileflags.Explain(err, "To start afresh instead, run the program with mpirun.")
			}
			if is.Normal != "" {
				a.note("job %v was urgent, and goes on as a normal one: %s", is.Job, is.Normal)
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
				return a.attach(cmd.Context(), is.Job, mpirun.AttachOptions{})
			case a.Format == formatJSON:
				return a.emitJSON(control.Submitted{Job: is.Job, Normal: is.Normal})
			}
			return a.say("job %v: restarting", is.Job)
		},
	}
	cmd.Flags().BoolVar(&attach, "attach", false, "show the job's output and end with its exit code, as mpirun does")
	cmd.Flags().StringVar(&noSpare, "no-spare", "", "as of mpirun, from now on: `wait`, share or abort; with share, fewer nodes than before are enough")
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
		a.note("waiting until it is certain that the job runs nowhere else, which may take a minute. If its cluster was lost, make sure that the nodes are off")
	}).Stop()
	if dir != "" {
		return c.RestartFrom(ctx, control.Shared{Dir: dir, Epoch: epoch, NoSpare: noSpare, OnConflict: on})
	}
	return c.RestartWith(ctx, id, epoch, noSpare, on)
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
	if err == nil && j.ExitCode != nil && *j.ExitCode == job.ExitConflict {
		return WithExit(job.ExitConflict, fmt.Errorf("job %v: %s", id, j.Reason))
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
		return 0, 0, usage("epoch %q: not a positive number (lam job %v lists them)", number, id)
	}
	return id, job.Epoch(n), nil
}

func newSuspend(a *App) *cobra.Command {
	return a.verb(control.Suspend, "Stop the ranks of a job where they are",
		`Stop the ranks of a job where they are, without an image. They keep their memory;
"lam resume" lets them go on.`)
}

func newResume(a *App) *cobra.Command {
	cmd := a.verb(control.Resume, "Let a suspended job go on", `Let the ranks of a suspended job go on.`)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		return a.withJob(args[0], func(c *control.Client, id job.ID) error {
			if err := c.Do(cmd.Context(), id, control.Resume); err != nil {
				return err
			}
			if j, err := c.Job(cmd.Context(), id); err == nil && j.YieldsTo != 0 { // it is resumed in any case
				a.note("job %v stands still until urgent job %v has ended", id, j.YieldsTo)
			}
			return nil
		})
	}
	return cmd
}

func newVacate(a *App) *cobra.Command {
	var to string
	cmd := a.verb(control.Vacate, "Checkpoint a job and free its nodes",
		`Take a checkpoint, end the ranks and free the nodes. The images stay; "lam restart"
starts the job again. The job's mpirun ends with exit code 75. With --to the images are
also in a directory that all nodes see before the job ends; if that fails, it runs on.`)
	cmd.Flags().StringVar(&to, "to", "", "directory that all nodes see, for the checkpoints of this job alone")
	plain := cmd.RunE
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if to == "" {
			return plain(cmd, args)
		}
		return a.withJob(args[0], func(c *control.Client, id job.ID) error { return a.store(cmd, id, to, c.VacateTo) })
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

// say prints one line on stdout.
func (a *App) say(format string, args ...any) error {
	if _, err := fmt.Fprintf(a.Stdout, format+"\n", args...); err != nil {
		return fmt.Errorf("print: %w", err)
	}
	return nil
}

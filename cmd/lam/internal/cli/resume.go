package cli

import (
	"path/filepath"
	"regexp"
	"slices"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/lampause/lampause/cmd/lam/internal/catalog"
	"github.com/lampause/lampause/cmd/lam/internal/script"
	"github.com/lampause/lampause/internal/cmdline"
	"github.com/lampause/lampause/internal/cmdline/progress"
	"github.com/lampause/lampause/internal/control"
	"github.com/lampause/lampause/job"
)

const resumeLong = `Submit a batch job again, to continue from its last checkpoint. It gets the script,
arguments, options, environment and directory that it had, and its log begins with the
earlier output. Options of sbatch and of "lam sbatch" replace the earlier ones:

  lam resume 4711 --mem=64G

JOB is Slurm's id, such as 4711 or 4711_3, or in full slurm-CLUSTER-4711. --lam-dir says
where to look for it. The output and exit status are sbatch's. See docs/jobs.md.

If the cluster has a job of that number, resume that one after "lam suspend". A preempted
job stays paused until the urgent job has ended.`

func newResume(a *App) *cobra.Command {
	return &cobra.Command{
		Use:                   "resume JOB [OPTIONS]",
		Short:                 "Resume a batch job from its checkpoint, or a suspended job",
		Long:                  resumeLong,
		DisableFlagParsing:    true, // most of them are sbatch's
		DisableFlagsInUseLine: true,
		RunE: func(cmd *cobra.Command, args []string) error {
			if slices.Contains(args, "-h") || slices.Contains(args, "--help") {
				return cmd.Help()
			}
			var o batchOptions
			own, ctx := o.scriptFlags(), cmd.Context()
			siteFlag := func(name, _ string) bool { return script.SiteFlag(ctx, name, "-") }
			c, err := script.Parse(args, own, siteFlag)
			if err != nil || len(c.Script) == 0 {
				return cmdline.Usage("missing JOB: lam resume JOB [OPTIONS]")
			}
			word := c.Script[0]
			if c, err = script.Parse(slices.Concat(args[:len(args)-len(c.Script)], c.Script[1:]), own, siteFlag); err == nil {
				err = own.Parse(c.Own)
			}
			if err != nil {
				return cmdline.FlagError(cmd, err)
			}
			s := findBatch(a, o.dir)
			jobs, err := batchNamed(ctx, a, s, word)
			if err != nil {
				return err
			}
			if len(jobs) == 0 {
				return orNoBatchJob(word, resumeSuspended(cmd, a, word, args))
			}
			if len(jobs) > 1 {
				return cmdline.Usage("job %s is an array: name one task, such as %s (`lam job %[1]s` lists them)", word, jobs[len(jobs)-1].ID)
			}
			return resumeBatch(cmd, a, s, jobs[0], &o, c)
		},
	}
}

// resumeSuspended resumes a job of the cluster.
func resumeSuspended(cmd *cobra.Command, a *App, word string, args []string) error {
	return a.withJob(word, func(c *control.Client, id job.ID) error {
		if err := cmd.Flags().Parse(args); err != nil {
			if !clusterMayHave(cmd.Context(), a, id) {
				return cmdline.Usage("%s", cmdline.NoBatchJob(word))
			}
			return cmdline.FlagError(cmd, err)
		}
		if err := exactly("JOB")(cmd, cmd.Flags().Args()); err != nil {
			return err
		}
		if err := c.Do(cmd.Context(), id, control.Resume); err != nil {
			return err
		}
		if j, err := c.Job(cmd.Context(), id); err == nil && j.YieldsTo != 0 { // it is resumed in any case
			a.Note("job %v stands still until urgent job %v has ended", id, j.YieldsTo)
		}
		return nil
	})
}

// resumeBatch submits a batch job again, with the options of c. given has lam's part of them.
func resumeBatch(cmd *cobra.Command, a *App, s *catalog.Survey, j *catalog.Job, given *batchOptions, c script.Command) error {
	sub := &script.Submission{Command: c, Stdout: a.Stdout, Stderr: a.Stderr, Warn: func(text string) { a.Note("%s", text) }}
	r, err := j.Request(sub.Warn)
	if err != nil {
		return cmdline.Usage("cannot resume %s: %v", j.ID, err)
	}
	if given.afresh || given.onConflict != job.ConflictRefuse {
		r.Flags, r.Env = slices.DeleteFunc(r.Flags, conflictChoice.MatchString), slices.DeleteFunc(r.Env, conflictChoice.MatchString)
	}
	var o batchOptions
	if err := a.parseScriptFlags(cmd, &o, o.scriptFlags(), slices.Concat(r.Flags, c.Own)); err != nil {
		return err
	}
	if dir := filepath.Dir(j.Dir); !filepath.IsAbs(o.dir) || cmdline.ResolvePath(o.dir) != dir { // else the job keeps the path that it knows
		if err := o.flags.Set("lam-dir", dir); err != nil {
			return err
		}
	}
	if o.spares > 0 {
		sub.Options = append([]string{"--no-kill"}, sub.Options...)
	}
	if r.Flags = o.args(); r.Plain {
		r.Variables = asPresets(&o)
	}
	sub.Accepted = func(id, _ string) {
		if c := j.Checkpoint; c != nil && !o.quiet && progress.On(a.Stderr, "any") != nil {
			a.Note("job %s will continue job %s from checkpoint %d, taken %s ago; `lam job %[1]s` shows it", id, j.ID, c.Epoch, spanText(c.Age))
		}
	}
	return passExit(s.Resume(cmd.Context(), j, r, sub))
}

// conflictChoice matches the flags and variables that exclude each other.
var conflictChoice = regexp.MustCompile(`(?i)^(--|LAM_BATCH_)(start.afresh|keep.changed|set.aside.changed)\b`)

// asPresets returns options as variables, for a script that calls lam itself. It knows its directory.
func asPresets(o *batchOptions) (variables []string) {
	_ = o.flags.ParseAll(o.args(), func(f *pflag.Flag, value string) error { //nolint:errcheck // they have been parsed
		if f.Name != "lam-dir" {
			variables = append(variables, presetKey(f)+"="+value)
		}
		return nil
	})
	return variables
}

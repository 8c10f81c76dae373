package commands

import (
	"cmp"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/lampause/lampause/batch/internal/catalog"
	"github.com/lampause/lampause/batch/internal/script"
	"github.com/lampause/lampause/batch/internal/system"
	"github.com/lampause/lampause/batch/internal/system/known"
	"github.com/lampause/lampause/cli/cmdline"
	"github.com/lampause/lampause/cli/cmdline/progress"
	"github.com/lampause/lampause/internal/base/usertext"
	"github.com/lampause/lampause/job"
)

// Resume submits the batch job again that the arguments of lam resume name. If JOB is no batch job, Resume
// calls inCluster with that word.
func (b Jobs) Resume(cmd *cobra.Command, args []string, inCluster func(word string) error) error {
	var o options
	own, ctx := o.scriptFlags(), cmd.Context()
	parser := script.Parser{Scheduler: known.ByKind(system.KindSlurm), Own: own, NoScript: true} // it has the most kinds of options
	c, err := parser.Parse(ctx, args)
	operands := slices.DeleteFunc(slices.Clone(c.Script), func(word string) bool { return word == "--" })
	if err != nil || len(operands) == 0 {
		return cmdline.Usage("missing JOB, or a mistyped option has taken it for its value: lam resume JOB [OPTIONS]")
	}
	word := operands[0]
	rest := slices.Concat(args[:len(args)-len(c.Script)], operands[1:])
	n, err := b.find(ctx, word, lamDirOf(rest))
	if err != nil {
		return err
	}
	if n != nil && len(n.jobs) > 0 {
		parser.Scheduler = cmp.Or(n.jobs[0].Scheduler(), parser.Scheduler)
	}
	if c, err = parser.Parse(ctx, rest); err == nil {
		err = own.Parse(c.Own)
	}
	if err != nil {
		return cmdline.FlagError(cmd, err)
	}
	if n == nil {
		return inCluster(word)
	}
	if len(n.jobs) > 1 {
		return cmdline.Usage("job %s is an array: name one task, such as %s (`lam job %[1]s` lists them)", word, pickExample(n.jobs).ID)
	}
	return b.resubmit(cmd, n.survey, n.jobs[0], &o, c)
}

// lamDirOf returns the --lam-dir of a command line whose other options are not known yet.
func lamDirOf(args []string) (dir string) {
	for i, word := range args {
		if value, ok := strings.CutPrefix(word, "--lam-dir="); ok {
			dir = value
		} else if word == "--lam-dir" && i+1 < len(args) {
			dir = args[i+1]
		}
	}
	return dir
}

// pickExample returns a task that can be resumed, if there is one.
func pickExample(tasks []*catalog.Job) *catalog.Job {
	if i := slices.IndexFunc(tasks, func(j *catalog.Job) bool { return j.State == catalog.Stored }); i >= 0 {
		return tasks[i]
	}
	return tasks[len(tasks)-1]
}

// resubmit submits a batch job again, with the options of c. given has lam's part of them.
func (b Jobs) resubmit(cmd *cobra.Command, s *catalog.Survey, j *catalog.Job, given *options, c script.Command) error {
	sub := &script.Submission{Command: c, Stdout: b.in.Stdout, Stderr: b.in.Stderr, Warn: func(text string) { b.in.Note("%s", text) }}
	r, err := j.Request(sub.Warn)
	if err != nil {
		return cmdline.Usage("cannot resume %s: %v", j.ID, err)
	}
	if path := r.Edited(); path != "" {
		b.in.Note("%s has been edited since job %s was submitted. The job continues with the script as it was then; to run the new one, submit it anew", path, j.ID)
	}
	if given.afresh || given.onConflict != job.ConflictRefuse {
		r.Flags, r.Env = slices.DeleteFunc(r.Flags, conflictChoice.MatchString), slices.DeleteFunc(r.Env, conflictChoice.MatchString)
	}
	var o options
	if err := o.parseScriptFlags(cmd, b.in.Settings, o.scriptFlags(), slices.Concat(r.Flags, c.Own)); err != nil {
		return err
	}
	if dir := filepath.Dir(j.Dir); !filepath.IsAbs(o.dir) || cmdline.ResolvePath(o.dir) != dir { // else the job keeps the path that it knows
		if err := o.flags.Set("lam-dir", dir); err != nil {
			return err
		}
	}
	sub.Spares = o.spares > 0
	if r.Flags = o.args(); r.Plain {
		r.Variables = asPresets(&o)
	}
	sub.Accepted = func(a system.Accepted) {
		if c := j.Checkpoint; c != nil && !o.quiet && progress.On(b.in.Stderr, "any") != nil {
			b.in.Note("job %s will continue job %s from checkpoint %d, taken %s ago; `lam job %[1]s` shows it", a.Number, j.ID, c.Epoch, usertext.Span(c.Age))
		}
	}
	return passExit(s.Resume(cmd.Context(), j, r, sub))
}

// conflictChoice matches the flags and variables that exclude each other.
var conflictChoice = regexp.MustCompile(`(?i)^(--|LAM_BATCH_)(start.afresh|keep.changed|set.aside.changed)\b`)

// asPresets returns options as variables, for a script that calls lam itself. It knows its directory.
func asPresets(o *options) (variables []string) {
	_ = o.flags.ParseAll(o.args(), func(f *pflag.Flag, value string) error { //nolint:errcheck // they have been parsed
		if f.Name != "lam-dir" {
			variables = append(variables, presetKey(f)+"="+value)
		}
		return nil
	})
	return variables
}

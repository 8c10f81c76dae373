package cli

import (
	"context"
	"errors"
	"fmt"
	"math/bits"
	"os"
	"path/filepath"
	"runtime"
	"time"

	"github.com/spf13/cobra"

	"github.com/lampause/lampause/bench"
	"github.com/lampause/lampause/bench/story"
	"github.com/lampause/lampause/cli/cmdline"
	"github.com/lampause/lampause/internal/base/statefile"
	"github.com/lampause/lampause/internal/base/usertext"
	"github.com/lampause/lampause/job"
)

const benchStoryLong = `Run a program through two time limits, a preemption and a node loss, under lampause and
with plain requeue, and draw both as story.svg. The command simulates the batch system
on this machine, takes about ten times as long as the program, and ends with 70 if the
results differ.

PROGRAM must be deterministic, and should run for half a minute or more. It runs in empty
directories, so name its input by absolute paths.`

// storyCommand is lam bench story, with its flags.
type storyCommand struct {
	out     printer
	options story.Options
	from    string
}

func newBenchStory(p printer) *cobra.Command {
	c := &storyCommand{out: p}
	cmd := &cobra.Command{
		Use:   "story [flags] [--result FILE -- PROGRAM [ARGUMENT]...]",
		Short: "Draw one job's life under lampause and with plain requeue",
		Long:  benchStoryLong,
		RunE:  c.run,
	}
	f := cmd.Flags()
	f.StringVar(&c.options.Kernel, "kernel", "cg.B", "NAS program and class: one of "+bench.Kernels+", with S W A B C")
	f.StringVar(&c.options.Result, "result", "", "the `file` that PROGRAM writes in its working directory")
	f.StringVar(&c.options.Title, "title", "", "what the figure calls the program (default: its name)")
	f.IntVar(&c.options.Ranks, "ranks", 0, "number of ranks, each on a node (default: a power of two up to the cores, at most 4)")
	f.IntVar(&c.options.Pairs, "runs", 3, "undisturbed runs of each kind, to measure the overhead")
	f.Var(usertext.DurationFlag(&c.options.Interval, 0), "ckpt-interval", "time between checkpoints (default: a tenth of the undisturbed run)")
	f.StringVar(&c.options.Out, "out", "story", "`directory` for the figure, its data and the results")
	f.StringVar(&c.from, "from", "", "run nothing: draw this story.json `file` again, beside it or in --out")
	return cmd
}

func (c *storyCommand) run(cmd *cobra.Command, args []string) error {
	if len(args) > 0 && (cmd.ArgsLenAtDash() != 0 || c.from != "" || cmd.Flags().Changed("kernel")) {
		return cmdline.Usage("unexpected argument %q: a program comes after --, and not with --from or --kernel", args[0])
	}
	if c.from != "" {
		return c.redrawStory(cmd.Flags().Changed("out"))
	}
	c.options.Command = args
	return c.tellStory(cmd.Context())
}

// checkStory refuses options with which the story would fail late, or show nothing.
func checkStory(o story.Options, cores int) error {
	switch own := len(o.Command) > 0; {
	case o.Ranks < 1 || o.Ranks > cores:
		return cmdline.Usage("--ranks %d: from 1 to %d, the cores of this machine; ranks that share a core measure nothing", o.Ranks, cores)
	case !own && o.Ranks&(o.Ranks-1) != 0:
		return cmdline.Usage("--ranks %d: a NAS kernel needs a power of two", o.Ranks)
	case o.Pairs < 1:
		return cmdline.Usage("--runs %d: at least 1", o.Pairs)
	case o.Interval != 0 && o.Interval < time.Second:
		return cmdline.Usage("--ckpt-interval %v: at least 1s", o.Interval)
	case own && !filepath.IsLocal(o.Result):
		return cmdline.Usage("--result FILE has to name the file that %s writes, relative to its working directory", o.Command[0])
	case !own && o.Result != "":
		return cmdline.Usage("--result needs the program that writes it: --result %s -- PROGRAM", o.Result)
	}
	return nil
}

func (c *storyCommand) tellStory(ctx context.Context) (err error) {
	o, cores := c.options, runtime.NumCPU()
	if o.Ranks == 0 {
		o.Ranks = 1 << (bits.Len(uint(min(cores, 4))) - 1)
	}
	if err := checkStory(o, cores); err != nil {
		return err
	}
	if err := statefile.Format(story.Version).CheckFile(filepath.Join(o.Out, story.StoryFile)); err != nil {
		return cmdline.Usage("%v; or choose another directory with --out", err)
	}
	if o.Lam, err = cmdline.FindProgram("lam"); err != nil {
		return err
	}
	if err := os.MkdirAll(o.Out, 0o777); err != nil {
		return cmdline.Usage("%v; choose another directory with --out", err)
	}
	began := time.Now()
	o.Say = func(format string, args ...any) {
		_, _ = fmt.Fprintf(c.out.Stderr, "%6.1fs  %s\n", time.Since(began).Seconds(), fmt.Sprintf(format, args...)) // only progress
	}
	s, err := story.Tell(ctx, o)
	if err != nil {
		_ = os.Remove(o.Out) // if it is empty
		if ctx.Err() != nil {
			return cmdline.WithExit(cmdline.ExitInterrupted, errors.New("interrupted; the cluster of the story is ended"))
		}
		return err
	}
	if err := s.Save(filepath.Join(o.Out, story.StoryFile)); err != nil {
		return fmt.Errorf("save the story: %w", err)
	}
	return c.drawStory(s, o.Out)
}

func (c *storyCommand) redrawStory(elsewhere bool) error {
	out := c.options.Out
	s, err := story.Load(c.from)
	if err != nil {
		return cmdline.WithExit(job.ExitUsage, err)
	}
	if !elsewhere {
		out = filepath.Dir(c.from)
	}
	if err := os.MkdirAll(out, 0o777); err != nil {
		return cmdline.Usage("%v; choose another directory with --out", err)
	}
	return c.drawStory(s, out)
}

// drawStory writes the figure and prints what it shows. It fails when the results differ.
func (c *storyCommand) drawStory(s story.Story, dir string) error {
	figure := filepath.Join(dir, story.FigureFile)
	err := os.WriteFile(figure, s.SVG(), 0o666)
	if err != nil {
		return fmt.Errorf("save the figure: %w", err)
	}
	if c.out.Format == cmdline.FormatJSON {
		err = c.out.EmitJSON(s)
	} else {
		err = c.out.Say("%s\n  figure         %s", s.Summary(), figure)
	}
	if !s.Complete() {
		c.out.Note("the job ended before all events had come, and the figure shows those that did; take a longer program, or a quieter machine")
	}
	switch {
	case s.Result.Equal:
		return err
	case s.Result.Unsettled:
		return cmdline.WithExit(job.ExitInternal, errors.New("the results differ, and so do those of two plain runs; choose a --result without times or random numbers"))
	}
	return cmdline.WithExit(job.ExitInternal, fmt.Errorf("the results differ, though two plain runs agree; compare %s with %s, and report it if the program does not depend on its hosts", story.LampauseFile, story.RequeueFile))
}

package story

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/lampause/lampause/bench"
)

// Options say which story to tell.
type Options struct {
	Lam      string        // the lam program; lamd stands next to it
	Out      string        // directory for the results; it exists
	Kernel   string        // a NAS program such as "cg.B", unless there is a Command
	Command  []string      // program and arguments; it runs in empty directories
	Result   string        // the file that Command writes there
	Title    string        // of the figure; "" is the program's name
	Ranks    int           // no more than there are cores: ranks poll
	Pairs    int           // of undisturbed runs, for the price; at least 1
	Interval time.Duration // between checkpoints; 0 is a tenth of the undisturbed run

	Say func(format string, args ...any) // gets a line for every step
}

// teller is one telling. Its steps fill in the story.
type teller struct {
	Options
	dir   string   // private
	own   []string // the MPI's own launcher, with its options
	timed bool     // the result is a NAS kernel's, and has lines with times
	story Story
}

// Tell runs the story, which takes 2*Pairs+3.5 times as long as the program, and puts the
// results of the program into o.Out. Results that differ are no error: the Story says so.
// Nothing else is left behind, also when ctx ends.
//
// Expected errors: the program or its MPI is missing; it fails, or writes no result; those
// of the cluster; the context's.
func Tell(ctx context.Context, o Options) (Story, error) {
	dir, err := os.MkdirTemp("", "lamstory")
	if err != nil {
		return Story{}, fmt.Errorf("story: %w", err)
	}
	defer func() { _ = os.RemoveAll(dir) }()
	t := &teller{Options: o, dir: dir}
	for _, step := range []func(context.Context) error{t.prepare, t.price, t.lanes} {
		if err := step(ctx); err != nil {
			return Story{}, err
		}
	}
	if err := t.judge(); err != nil {
		return Story{}, err
	}
	return t.story, nil
}

// price runs the program undisturbed, in turns under its own launcher and under lampause.
func (t *teller) price(ctx context.Context) error {
	p := &t.story.Price
	for i := range t.Pairs {
		t.Say("undisturbed, %d of %d: under %s", i+1, t.Pairs, t.story.Launcher)
		plain, err := t.requeued(ctx, UndisturbedFile, nil, 0)
		if err != nil {
			return err
		}
		if t.Interval == 0 {
			t.Interval = defaultInterval(duration(plain.End()))
		}
		t.Say("  %s; now under lampause, with a checkpoint every %v", Clock(plain.End()), t.Interval)
		lane, _, err := t.protected(ctx, plan{})
		if err != nil {
			return err
		}
		took := lane.End() - lane.Runs[0].Going
		t.Say("  %s, %s", Clock(took), count(len(lane.Checkpoints), "checkpoint"))
		p.Plain, p.Protected = append(p.Plain, plain.End()), append(p.Protected, took)
	}
	p.Interval = t.Interval.Seconds()
	return nil
}

// lanes runs the two jobs of the figure.
func (t *teller) lanes(ctx context.Context) (err error) {
	s := &t.story
	// With its checkpoints the job is longer, and still has to end within its last limit.
	p := schedule(duration(max(bench.Summarize(s.Price.Plain).Median, bench.Summarize(s.Price.Protected).Median)))
	s.Queue = p.queue.Seconds()
	t.Say("the story under lampause")
	if s.Lampause, s.Events, err = t.protected(ctx, p); err != nil {
		return err
	}
	t.Say("the same with plain requeue")
	s.Requeue, err = t.requeued(ctx, RequeueFile, s.Events, p.queue)
	return err
}

// judge hands the results out and compares them there, so that cmp finds the same. It
// comes last: a story that fails leaves the files of an earlier one as they are.
func (t *teller) judge() error {
	for _, name := range []string{LampauseFile, RequeueFile, UndisturbedFile} {
		if err := copyFile(filepath.Join(t.dir, name), filepath.Join(t.Out, name)); err != nil {
			return fmt.Errorf("keep the result: %w", err)
		}
	}
	requeue := filepath.Join(t.Out, RequeueFile)
	both, err := compare(filepath.Join(t.Out, LampauseFile), requeue)
	if err != nil {
		return err
	}
	plain, err := compare(filepath.Join(t.Out, UndisturbedFile), requeue)
	both.Unsettled = !plain.Equal
	t.story.Result = both
	return err
}

func duration(seconds float64) time.Duration { return time.Duration(seconds * float64(time.Second)) }

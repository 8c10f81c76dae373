package selftest

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"github.com/lampause/lampause/job"
)

// outcome is what a trial found.
type outcome struct {
	err    error  // the program did not get through
	files  error  // it did, but its files are not those of an undisturbed run
	output string // of all commands

	size, written int64 // bytes of a checkpoint that followed another, 0 if not measured
}

// trial is one life of the program.
type trial struct {
	*workspace
	outcome
	program  program
	home     string // gates and images, which must not roll back
	cwd      string
	commands []*command
}

// try runs a trial, and returns when all its commands have ended.
func (w *workspace) try(ctx context.Context, name string, p program, steps func(context.Context, *trial) error) outcome {
	t := &trial{workspace: w, program: p, home: filepath.Join(w.dir, name), cwd: filepath.Join(w.dir, name, "job")}
	ctx, cancel := context.WithCancel(ctx)
	if t.err = os.MkdirAll(t.cwd, 0o700); t.err == nil {
		t.err = steps(ctx, t)
	}
	cancel()
	for _, c := range t.commands {
		<-c.done
	}
	t.output = t.transcript()
	return t.outcome
}

// launch starts the program under a command of lam.
func (t *trial) launch(ctx context.Context, program []string, args ...string) *command {
	return t.start(ctx, syscall.SIGKILL, slices.Concat([]string{t.lam}, args, program, []string{t.home})...)
}

// release lets the program go on after the given steps.
func (t *trial) release(steps ...int) error { return openGates(t.home, steps...) }

func openGates(dir string, steps ...int) (err error) {
	for _, n := range steps {
		err = cmp.Or(err, os.WriteFile(filepath.Join(dir, strconv.Itoa(n)), nil, 0o600))
	}
	return err
}

// checkpointAndGoOn runs a command of lam after step 1, and returns after step 2.
func (t *trial) checkpointAndGoOn(ctx context.Context, c *command, args ...string) error {
	if err := c.awaitStep(1); err != nil {
		return err
	}
	if err := t.run(ctx, append([]string{t.lam}, args...)...); err != nil {
		return err
	}
	if err := t.release(1); err != nil {
		return err
	}
	return c.awaitStep(2)
}

// finish lets the program end, and checks its files and that c has printed the given steps.
func (t *trial) finish(c *command, steps ...int) error {
	if err := t.release(1, 2, 3); err != nil {
		return err
	}
	err := c.wait()
	var want []string
	for _, n := range steps {
		want = append(want, fmt.Sprintf("step %d right", n))
	}
	if got := regexp.MustCompile(`step \d (right|wrong)`).FindAllString(c.output(), -1); !slices.Equal(got, want) {
		return cmp.Or(err, c.failure(fmt.Errorf("printed %q instead of %q", got, want)))
	}
	t.files = cmp.Or(t.compare("history", "1\n2\n3\n"), t.compare("count", "3\n"))
	if t.files != nil && exitedWith(err, job.ExitInternal) { // lam has noticed it, too
		return nil
	}
	return err
}

func (t *trial) compare(name, want string) error {
	got, err := os.ReadFile(filepath.Join(t.cwd, name))
	if err == nil && string(got) != want {
		err = fmt.Errorf("the file %s holds %q instead of %q", name, got, want)
	}
	return err
}

// rollback takes the living program from step 2 back to step 1.
func rollback(ctx context.Context, t *trial) error {
	c := t.launch(ctx, t.program.oneNode, "proc", "run", "--")
	if c.cmd.Process == nil {
		return c.wait()
	}
	pid, images := strconv.Itoa(c.cmd.Process.Pid), filepath.Join(t.home, "images")
	if err := t.checkpointAndGoOn(ctx, c, "proc", "checkpoint", "--pid", pid, "--out", images); err != nil {
		return err
	}
	refused := t.run(ctx, t.lam, "proc", "rollback", "--pid", pid, images)
	err := t.finish(c, 1, 2, 2, 3)
	if err == nil && t.files != nil { // the command failed, if at all, for the files alone
		refused = nil
	}
	return cmp.Or(refused, err)
}

// restart takes the program through three runs of lam batch.
func restart(ctx context.Context, t *trial) error {
	images := filepath.Join(t.home, "images")
	batch := func(interval string) *command { // the flags overrule what a site has configured for its batch system
		return t.launch(ctx, t.program.oneNode, "batch", "--lam-dir", images, "--lam-interval", interval,
			"--requeue=", "--time-left=", "--signal=TERM", "--grace=10m")
	}
	c := batch("1h")
	if err := c.awaitStep(1); err != nil {
		return err
	}
	if err := endRun(c); err != nil {
		return err
	}
	// The second run takes a checkpoint at once, so that its last one can be incremental.
	old := epochs(images)
	c = batch("100ms")
	if err := c.await("a checkpoint", func() bool {
		return slices.ContainsFunc(epochs(images), func(e string) bool { return !slices.Contains(old, e) })
	}); err != nil {
		return err
	}
	if err := endRun(c); err != nil {
		return err
	}
	if m := regexp.MustCompile(`(\S+), (\S+) of it new`).FindStringSubmatch(c.output()); m != nil {
		t.size, _ = job.ParseSize(m[1])    // stays 0
		t.written, _ = job.ParseSize(m[2]) // 0B is refused, and stays 0
	}
	c = batch("1h")
	err := t.finish(c, 1, 2, 3) // a pipe gets the output of earlier runs again
	if err == nil && !strings.Contains(c.output(), "from checkpoint") {
		return c.failure(errors.New("started again from the beginning"))
	}
	return err
}

// endRun ends a run of lam batch as a time limit does.
func endRun(c *command) error {
	_ = c.cmd.Process.Signal(syscall.SIGTERM) // wait tells if it has ended
	if err := c.wait(); !exitedWith(err, job.ExitCheckpoint) {
		return cmp.Or(err, c.failure(errors.New("ended without a last checkpoint")))
	}
	return nil
}

// epochs lists the committed epochs below dir.
func epochs(dir string) (paths []string) {
	_ = filepath.WalkDir(dir, func(path string, _ fs.DirEntry, _ error) error { // old epochs vanish meanwhile
		if filepath.Base(path) == "COMMITTED" {
			paths = append(paths, path)
		}
		return nil
	})
	return paths
}

// inCluster calls jobs while a local cluster runs, with two nodes and a spare.
func (t *trial) inCluster(ctx context.Context, jobs func() error) (err error) {
	defer func() {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), cleanupLimit)
		defer cancel()
		err = cmp.Or(err, t.run(ctx, t.lam, "halt", "--purge"))
	}()
	if err := t.run(ctx, t.lam, "boot", "--local=2", "--spares=1", "--slots=1"); err != nil {
		return err
	}
	return jobs()
}

// loseNode powers off a node of a local cluster: one rank rolls back, the other restarts on the spare.
func loseNode(ctx context.Context, t *trial) error {
	return t.inCluster(ctx, func() error { return t.runAndLoseNode(ctx) })
}

func (t *trial) runAndLoseNode(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	events := t.start(ctx, syscall.SIGKILL, t.lam, "events", "--follow")
	// The flags overrule the user's configuration.
	c := t.launch(ctx, t.program.rank, strings.Fields("run -n 2 --spares 1 --replicas 2 --ckpt-interval 1h "+
		"--on-failure pause --files undo --output live --launcher auto --class normal")...)
	if err := t.checkpointAndGoOn(ctx, c, "checkpoint", "1"); err != nil {
		return err
	}
	if err := t.run(ctx, t.lam, "fail", "n2"); err != nil {
		return err
	}
	if err := c.await("the recovery", func() bool { return strings.Contains(events.output(), "recovery.done") }); err != nil {
		return err
	}
	return t.finish(c, 1, 2, 3) // lam run drops the repeated line
}

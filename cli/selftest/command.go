package selftest

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"
)

const (
	pollInterval = 50 * time.Millisecond
	killDelay    = 3 * time.Second // for a command to end after it was told to
)

// command is a started process and what it prints.
type command struct {
	cmd  *exec.Cmd
	done chan struct{}
	err  error // valid once done is closed

	mu  sync.Mutex
	out strings.Builder
}

// start starts a command in the trial's directory. Its process group gets stop when ctx ends.
func (t *trial) start(ctx context.Context, stop syscall.Signal, argv ...string) *command {
	cmd := exec.CommandContext(ctx, argv[0], argv[1:]...)
	c := &command{cmd: cmd, done: make(chan struct{})}
	t.commands = append(t.commands, c)
	cmd.Dir, cmd.Env, cmd.Stdout, cmd.Stderr = t.cwd, t.env, c, c
	cmd.SysProcAttr, cmd.WaitDelay = &syscall.SysProcAttr{Setpgid: true}, killDelay
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, stop) }
	if c.err = cmd.Start(); c.err != nil {
		close(c.done)
		return c
	}
	go func() {
		defer close(c.done)
		if c.err = cmd.Wait(); c.err != nil && ctx.Err() != nil {
			c.err = ctx.Err()
		}
	}()
	return c
}

// run runs a command to its end.
func (t *trial) run(ctx context.Context, argv ...string) error {
	return t.start(ctx, syscall.SIGTERM, argv...).wait()
}

// Write collects the output.
func (c *command) Write(b []byte) (int, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.out.Write(b)
}

func (c *command) output() string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.out.String()
}

func (c *command) wait() error {
	<-c.done
	if c.err != nil {
		return c.failure(c.err)
	}
	return nil
}

// await waits until happened reports true, and fails if the command ends first.
func (c *command) await(what string, happened func() bool) error {
	for !happened() {
		select {
		case <-c.done:
			if c.err == nil {
				return c.failure(errors.New("ended before " + what))
			}
			return c.failure(fmt.Errorf("before %s: %w", what, c.err))
		case <-time.After(pollInterval):
		}
	}
	return nil
}

// awaitStep waits until the program has done a step.
func (c *command) awaitStep(n int) error {
	step := fmt.Sprint("step ", n)
	return c.await(step, func() bool { return strings.Contains(c.output(), step+" ") })
}

// failure adds the command's name and its last message to err.
func (c *command) failure(err error) error {
	words := slices.Clone(c.cmd.Args)
	words[0] = filepath.Base(words[0])
	if i := slices.IndexFunc(words, func(w string) bool { return strings.HasPrefix(w, "-") }); i > 0 {
		words = words[:i]
	}
	last := ""
	for line := range strings.Lines(c.output()) {
		if line = strings.Trim(line, " \t\n-="); line != "" && !strings.HasPrefix(line, "step ") {
			last = ": " + line
		}
	}
	return fmt.Errorf("%s: %w%s", strings.Join(words, " "), err, last)
}

// exitedWith reports whether err is that of a command with this exit status.
func exitedWith(err error, status int) bool {
	var exit *exec.ExitError
	return errors.As(err, &exit) && exit.ExitCode() == status
}

// transcript returns the trial's commands, each with the end of its output.
func (t *trial) transcript() string {
	const most = 4096
	var all strings.Builder
	for _, c := range t.commands {
		out := c.output()
		fmt.Fprintf(&all, "$ %s\n%s", strings.Join(c.cmd.Args, " "), out[max(0, len(out)-most):])
	}
	return all.String()
}

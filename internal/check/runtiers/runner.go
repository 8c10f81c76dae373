package main

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/lampause/lampause/internal/check/tier"
)

// runner runs the tests of the module in the working directory.
type runner struct {
	parallel int
	timeout  time.Duration
	asUser   string   // for -exec; empty where there is no second user
	flags    []string // of go build

	mu  sync.Mutex
	out io.Writer
}

// run runs the tiers one after the other. A test that fails is an event, not an error.
func (r *runner) run(ctx context.Context, tiers []string) error {
	all, err := scan(os.DirFS("."))
	if err != nil {
		return err
	}
	for _, name := range tiers {
		stages, err := all.plan(name, r.asUser != "")
		if err != nil {
			return err
		}
		began := time.Now()
		r.compile(ctx, name, stages)
		for _, s := range stages {
			r.runStage(ctx, s)
		}
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		r.println(fmt.Sprintf("== tier %s took %v", name, time.Since(began).Round(time.Second)))
	}
	return nil
}

// compile fills the build cache, so that batches neither compile the same package twice nor take
// the processors from each other's tests.
func (r *runner) compile(ctx context.Context, name string, stages []stage) {
	var dirs []string
	for _, s := range stages {
		for _, b := range s.batches {
			dirs = append(dirs, "./"+b.dir)
		}
	}
	dirs = slices.Compact(slices.Sorted(slices.Values(dirs)))
	r.println(fmt.Sprintf("== tier %s: compiling the tests of %d packages", name, len(dirs)))
	// What does not compile is reported by its batch.
	_ = exec.CommandContext(ctx, "go", slices.Concat([]string{"list", "-test", "-export"}, r.flags, dirs)...).Run()
}

func (r *runner) runStage(ctx context.Context, s stage) {
	var group errgroup.Group
	group.SetLimit(max(1, r.parallel))
	if s.exclusive {
		group.SetLimit(min(2, max(1, r.parallel/2)))
	}
	for _, b := range s.batches {
		group.Go(func() error {
			if ctx.Err() != nil {
				return nil
			}
			if err := r.runBatch(ctx, b); err != nil {
				r.emit(map[string]any{"Action": "output", "Package": b.label(), "Output": err.Error() + "\n"})
				r.emit(map[string]any{"Action": "fail", "Package": b.label()})
			}
			return nil
		})
	}
	_ = group.Wait() // failures have become events
}

// runBatch passes on the events of one go test. It returns a failure that is not among them.
func (r *runner) runBatch(ctx context.Context, b batch) error {
	args := append([]string{"test", "-json", "-count=1", "-vet=off", "-timeout", r.timeout.String(), "-run", b.pattern()}, r.flags...)
	if b.asUser {
		args = append(args, "-short", "-exec", r.asUser) // fewer seeds: they do not depend on privilege
	}
	cmd := exec.CommandContext(ctx, "go", append(args, "./"+b.dir)...)
	cmd.Cancel = func() error { return cmd.Process.Signal(os.Interrupt) }
	cmd.Env = append(os.Environ(), tier.Env+"="+b.tier)
	events, err := cmd.StdoutPipe()
	if err != nil {
		return err
	}
	cmd.Stderr = cmd.Stdout
	if err := cmd.Start(); err != nil {
		return err
	}
	missing, failed := r.relay(b, events)
	err = cmd.Wait()
	switch {
	case failed:
		return nil
	case err != nil:
		return fmt.Errorf("go test: %w", err)
	case len(missing) > 0:
		return fmt.Errorf("in the source, but did not run: %s", strings.Join(missing, ", "))
	}
	return nil
}

// relay copies events under the label of the batch. It returns the tests that never ended, and whether
// the package failed.
func (r *runner) relay(b batch, events io.Reader) (missing []string, failed bool) {
	// An example without expected output is only compiled.
	missing = slices.DeleteFunc(slices.Clone(b.tests), func(name string) bool { return strings.HasPrefix(name, "Example") })
	for lines := bufio.NewReader(events); ; {
		line, err := lines.ReadString('\n')
		if line == "" && err != nil {
			return missing, failed
		}
		var e map[string]any
		if json.Unmarshal([]byte(line), &e) != nil || e["Package"] == nil {
			r.println(strings.TrimSuffix(line, "\n"))
			continue
		}
		switch e["Action"] {
		case "pass", "skip":
			missing = slices.DeleteFunc(missing, func(name string) bool { return name == e["Test"] })
		case "fail":
			failed = failed || e["Test"] == nil
		}
		e["Package"] = b.label()
		r.emit(e)
	}
}

func (r *runner) emit(event map[string]any) {
	line, _ := json.Marshal(event) // strings and numbers
	r.println(string(line))
}

func (r *runner) println(line string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	fmt.Fprintln(r.out, line)
}

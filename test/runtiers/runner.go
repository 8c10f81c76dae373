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

	"github.com/lampause/lampause/test/tier"
)

// runner runs the tests of the module in the working directory.
type runner struct {
	parallel int
	timeout  time.Duration
	asUser   string // for -exec; empty where there is no second user
	race     bool
	sample   *sample // nil: all tests run
	list     bool    // only say what the sample has
	record   bool    // renew durationsFile

	mu       sync.Mutex
	out      io.Writer
	measured durations
}

// run runs the tiers one after the other. A test that fails is an event, not an error.
func (r *runner) run(ctx context.Context, tiers []string) error {
	all, err := scan(os.DirFS("."))
	if err != nil {
		return err
	}
	plans, err := r.plan(all, tiers)
	if err != nil || r.list {
		return err
	}
	r.measured = durations{}
	for i, name := range tiers {
		began := time.Now()
		r.println("== tier " + name)
		for _, s := range plans[i] {
			r.compile(ctx, s)
			r.runStage(ctx, s)
		}
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		r.println(fmt.Sprintf("== tier %s took %v", name, time.Since(began).Round(time.Second)))
	}
	if r.record {
		return all.record(durationsFile, r.measured)
	}
	return nil
}

// plan returns the stages of each tier. Of a sample it prints what runs, and what does not.
func (r *runner) plan(all inventory, tiers []string) (plans [][]stage, _ error) {
	for _, name := range tiers {
		stages, err := all.plan(name, r.asUser != "")
		if err != nil {
			return nil, err
		}
		if name == cluster && r.sample != nil && !r.race {
			stages = append(stages, all.raceStages()...)
		}
		plans = append(plans, stages)
	}
	if r.sample != nil {
		units := all.units(slices.Concat(plans...))
		chosen := r.sample.choose(units)
		r.println(r.sample.describe(units, chosen))
		for _, stages := range plans {
			all.only(chosen, stages)
		}
	}
	return plans, nil
}

// goCommand prepares a go command with the build flags of a batch. Without the race detector they are
// those of bin/lam, so that the build cache is shared. What is repeated as a second user has had the
// detector in its first run.
func (r *runner) goCommand(ctx context.Context, b batch, verb string, args ...string) *exec.Cmd {
	flags, cgo := []string{verb, "-trimpath"}, "0"
	if b.race || r.race && !b.asUser && (verb != "test" || !slices.Contains(sourceOnly, b.dir)) {
		flags, cgo = append(flags, "-race"), "1"
	}
	cmd := exec.CommandContext(ctx, "go", append(flags, args...)...)
	cmd.Cancel = func() error { return cmd.Process.Signal(os.Interrupt) }
	cmd.Env = append(os.Environ(), "CGO_ENABLED="+cgo, tier.Env+"="+b.tier)
	return cmd
}

// compile fills the build cache, so that batches neither compile the same package twice nor take
// the processors from each other's tests.
func (r *runner) compile(ctx context.Context, s stage) {
	if len(s.batches) < 2 {
		return
	}
	args := []string{"-test", "-export"}
	for _, b := range s.batches {
		args = append(args, "./"+b.dir)
	}
	r.println(fmt.Sprintf("== compiling the tests of %d packages", len(s.batches)))
	_ = r.goCommand(ctx, s.batches[0], "list", args...).Run() // what does not compile is reported by its batch
}

func (r *runner) runStage(ctx context.Context, s stage) {
	var group errgroup.Group
	group.SetLimit(max(1, r.parallel))
	if s.exclusive {
		group.SetLimit(min(2, max(1, r.parallel/2)))
	}
	for _, b := range s.batches {
		if ctx.Err() != nil {
			break
		}
		group.Go(func() error {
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
	args := []string{"-json", "-count=1", "-vet=off", "-timeout", r.timeout.String(), "-run", b.pattern()}
	if b.asUser {
		args = append(args, "-short", "-exec", r.asUser) // fewer seeds: they do not depend on privilege
	}
	cmd := r.goCommand(ctx, b, "test", append(args, "./"+b.dir)...)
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
	began := map[string]time.Time{}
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
		switch test, _ := e["Test"].(string); e["Action"] {
		case "start", "run", "cont":
			began[test] = time.Now()
		case "pass", "skip":
			r.measure(b, test, time.Since(began[test]))
			missing = slices.DeleteFunc(missing, func(name string) bool { return name == e["Test"] })
		case "fail":
			failed = failed || e["Test"] == nil
		}
		e["Package"] = b.label()
		r.emit(e)
	}
}

// measure notes how long a test has taken in its first run, or for "" the whole batch.
func (r *runner) measure(b batch, test string, took time.Duration) {
	if b.label() != b.dir {
		return
	}
	if test == "" && b.tier == quick {
		test = quickTests
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.measured[b.dir+" "+test] = int(took.Seconds()) + 1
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

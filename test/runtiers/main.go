// Command runtiers runs the tests of some tiers, and prints the events of `go test -json` for
// testsum, which judges them. ./run test calls it in the root of the module:
//
//	runtiers [-race] [-p N] [-timeout D] [-as-user WRAPPER] [-minutes N [-since COMMIT] [-list]] [-record] TIER...
package main

import (
	"context"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"runtime"
	"strings"
	"syscall"

	"github.com/lampause/lampause/test/tier"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	r := &runner{out: os.Stdout}
	flag.IntVar(&r.parallel, "p", runtime.NumCPU(), "how many packages are tested at once")
	flag.StringVar(&r.asUser, "as-user", "", "a program that runs a test binary as an ordinary user")
	flag.DurationVar(&r.timeout, "timeout", 0, "the limit for each package; 0 for none")
	flag.BoolVar(&r.race, "race", false, "use the race detector")
	flag.BoolVar(&r.list, "list", false, "only print what -minutes chooses")
	flag.BoolVar(&r.record, "record", false, "renew "+durationsFile)
	minutes := flag.Float64("minutes", -1, "choose tests for so long, besides those that always run; default: run all")
	since := flag.String("since", "HEAD", "prefer the tests of what has changed since this commit")
	flag.Parse()
	var err error
	if *minutes >= 0 {
		r.sample, err = newSample(ctx, *minutes, *since)
	}
	if err == nil {
		err = r.run(ctx, flag.Args())
	}
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "runtiers:", err)
		os.Exit(1)
	}
}

func newSample(ctx context.Context, minutes float64, since string) (*sample, error) {
	diff := exec.CommandContext(ctx, "git", "diff", "--name-only", "--no-renames", "-z", since, "--")
	diff.Stderr = os.Stderr
	changed, err := diff.Output()
	if err != nil {
		return nil, fmt.Errorf("list the changes since %s: %w", since, err)
	}
	s := &sample{seconds: int(minutes * 60), changed: strings.Split(string(changed), "\x00")}
	if s.seed, err = tier.Seed(); err == nil {
		s.durations, err = readDurations(durationsFile)
	}
	return s, err
}

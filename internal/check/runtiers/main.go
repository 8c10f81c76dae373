// Command runtiers runs the tests of some tiers, and prints the events of `go test -json` for
// testsum, which judges them. ./run test calls it in the root of the module:
//
//	runtiers [-race] [-p N] [-timeout D] [-as-user WRAPPER] TIER...
package main

import (
	"context"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"runtime"
	"syscall"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	r := &runner{out: os.Stdout}
	flag.IntVar(&r.parallel, "p", runtime.NumCPU(), "how many packages are tested at once")
	flag.StringVar(&r.asUser, "as-user", "", "a program that runs a test binary as an ordinary user")
	flag.DurationVar(&r.timeout, "timeout", 0, "the limit for each package; 0 for none")
	flag.BoolVar(&r.race, "race", false, "use the race detector")
	flag.Parse()
	err := r.run(ctx, flag.Args())
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "runtiers:", err)
		os.Exit(1)
	}
}

// Command runtiers runs the tests of some tiers, and prints the events of `go test -json` for
// testsum, which judges them. ./run test calls it in the root of the module:
//
//	runtiers [-p N] [-timeout D] [-as-user WRAPPER] TIER... [-- BUILD-FLAG...]
package main

import (
	"context"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"runtime"
	"slices"
	"syscall"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	r := &runner{out: os.Stdout}
	flag.IntVar(&r.parallel, "p", runtime.NumCPU(), "how many packages are tested at once")
	flag.StringVar(&r.asUser, "as-user", "", "a program that runs a test binary as an ordinary user")
	flag.DurationVar(&r.timeout, "timeout", 0, "the limit for each package; 0 for none")
	flag.Parse()
	tiers := flag.Args()
	if i := slices.Index(tiers, "--"); i >= 0 {
		tiers, r.flags = tiers[:i], tiers[i+1:]
	}
	err := r.run(ctx, tiers)
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "runtiers:", err)
		os.Exit(1)
	}
}

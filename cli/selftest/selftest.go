// Package selftest takes a small program through checkpoint, rollback and restart with the commands that
// users give, and turns what happens into the verdicts of lam doctor. It has its own directories and its own
// local cluster, and hides the caller's batch job from all that it starts. ServeSubmit does the same in the
// jobs of a batch system.
package selftest

import (
	"context"
	"io"
	"os"
	"sync"
	"time"

	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/lamd/doctor"
)

// DefaultLimit keeps lam doctor below a minute, with its checks and the cleanup.
const DefaultLimit = 45 * time.Second

// cleanupLimit bounds the end of the local cluster.
const cleanupLimit = 30 * time.Second

// Config says what to test with.
type Config struct {
	Lam   string        // path of lam
	Limit time.Duration // for all tests together

	// Launcher returns the words that start n ranks of a program on one node, nil for an unknown MPI.
	Launcher func(ctx context.Context, program string, n int) ([]string, error)
}

// Serve is the other side of Run. It stops early when in is closed.
//
// Expected errors: those of in and out.
func Serve(ctx context.Context, c Config, in io.Reader, out io.Writer) error {
	return serve(ctx, in, out, func(ctx context.Context, checks []doctor.Result) []doctor.Result {
		ctx, cancel := context.WithTimeout(ctx, c.Limit)
		defer cancel()
		return c.test(ctx, checks)
	})
}

// test runs the three trials side by side, and then checks the MPI's results.
func (c Config) test(ctx context.Context, checks []doctor.Result) (all []doctor.Result) {
	f := findings{checks: checks}
	if err := kernel.CanCheckpoint(); err != nil {
		return f.untried(err)
	}
	w, err := newWorkspace(c.Lam, os.Environ())
	if err != nil {
		return f.untried(err)
	}
	p, built := c.build(ctx, w)
	f.program, f.dir = p.title, w.parent
	var trials sync.WaitGroup
	trials.Go(func() { f.rollback = w.try(ctx, "rollback", p, rollback) })
	trials.Go(func() { f.restart = w.try(ctx, "restart", p, restart) })
	if f.cluster.err = errNoLocalCluster; !doctor.ForbidsLocalCluster(checks) {
		trials.Go(func() { f.cluster = w.try(ctx, "cluster", p, loseNode) })
	}
	trials.Wait()
	all = append(all, built)
	if p.launcher != nil && doctor.HasFabric(checks) {
		all = append(all, p.forFabric()...)
	}
	if p.launcher != nil && f.rollback.err == nil {
		all = append(all, w.results(ctx, p, f.cluster.err == nil))
	}
	if err := w.remove(); err != nil {
		all = append(all, doctor.Result{Check: "cleanup", Status: doctor.Warn, Detail: err.Error(), Cure: "rm -r " + w.dir + " " + w.temp})
	}
	return append(all, f.verdicts()...)
}

package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"testing"
	"time"

	"github.com/lampause/lampause/bench"
	"github.com/lampause/lampause/test/slurmtest"
)

// withSlurm is bench.Suite.WithSlurm: the Slurm in PATH if that answers, else the one of the tests.
func withSlurm(do func(dir string, env []string)) error {
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	if exec.CommandContext(ctx, "sinfo").Run() == nil {
		do(".", nil) // where jobs are submitted from, nodes can read and write
		return nil
	}
	if os.Geteuid() == 0 { // the commands of the tests' Slurm would have to change user and namespaces
		return errors.New("no Slurm answers, and root gets none of its own: run as an ordinary user")
	}
	return asBenchmark(func(t testing.TB) {
		c := slurmtest.Start(t)
		do(c.Dir, c.Command("sbatch").Env)
	})
}

// withNodes is bench.Suite.WithNodes: the site of the tests, which takes root. Its accounting polls as by Slurm's default.
func withNodes(do func(bench.Nodes)) error {
	return asBenchmark(func(t testing.TB) { do(startNodes(t)) })
}

func startNodes(t testing.TB) bench.Nodes {
	t.Helper()
	c := slurmtest.StartSite(t, 3, "JobAcctGatherFrequency=30")
	login := c.Command("env")
	return bench.Nodes{
		Dir: c.Dir, Env: append(login.Env, "LAM_STATE_DIR="+c.LocalDisk()), Login: login.Args, Inits: c.Inits,
		PowerOff: func() func() {
			c.PowerOff(c.Nodes[1])
			return func() { c.PowerOn(c.Nodes[1]) }
		},
	}
}

// asBenchmark runs what needs a testing.TB, and returns why it gave up.
func asBenchmark(run func(testing.TB)) (err error) {
	testing.Init()
	testing.Benchmark(func(b *testing.B) {
		run(telling{b, &err})
		b.SkipNow() // or it may be repeated
	})
	return err
}

// telling keeps why a benchmark gave up, which testing.Benchmark discards.
type telling struct {
	*testing.B
	why *error
}

func (t telling) Fatal(args ...any)                { t.Fatalf("%s", fmt.Sprint(args...)) }
func (t telling) Skip(args ...any)                 { t.Fatal(args...) }
func (t telling) Skipf(format string, args ...any) { t.Fatalf(format, args...) }

func (t telling) Fatalf(format string, args ...any) {
	*t.why = fmt.Errorf("no Slurm answers, and none could be started: %s", fmt.Sprintf(format, args...))
	t.FailNow()
}

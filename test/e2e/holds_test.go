package e2e

import (
	"os"
	"syscall"
	"testing"
	"time"

	"github.com/lampause/lampause/test/formattest"
	"github.com/lampause/lampause/test/progtest"
	"github.com/lampause/lampause/test/tier"
)

// expireLeases stops all daemons until the pods of a job have been held. No node is lost.
func expireLeases(c *cluster, nodes ...string) {
	c.t.Helper()
	var daemons []int
	for _, node := range nodes {
		daemons = append(daemons, c.daemon(node))
	}
	for _, sig := range []syscall.Signal{syscall.SIGSTOP, syscall.SIGCONT} {
		for _, pid := range daemons {
			formattest.Must(c.t, syscall.Kill(pid, sig))
		}
		time.Sleep(1500 * time.Millisecond) // a lease lasts one second
	}
}

// No holder shows to the processes, and those that the job has stopped stay so: before and after checkpoints, in a
// survivor and in a rebuilt pod.
func TestHoldsAreInvisible(t *testing.T) {
	tier.Cluster(t)
	t.Parallel()
	asOneUser(t, func(t *testing.T, u user) {
		c := prepare(t, u)
		c.bootAgain(2, 1)
		program, gate := c.dir+"/heedful", c.dir+"/gate"
		text, err := os.ReadFile(progtest.Build(t, "testdata/heedful.c"))
		formattest.Must(t, err, os.WriteFile(program, text, 0o755))
		r := c.start(5*time.Minute, "--launcher", "pmi", "-n", "2", "-ppn", "1", "--ckpt-interval", "1h", program, gate)
		r.awaitText("ready\nready\n")
		id := c.awaitNewestJob()
		suspend := func() {
			for range 10 {
				c.must("lam", "suspend", id.String())
				c.must("lam", "resume", id.String())
			}
		}
		suspend()
		expireLeases(c, "n1", "n2", "n3")
		c.checkpointNow(id)
		c.loseOnly(id, 1)
		suspend()
		c.must("lam", "suspend", id.String())
		c.loseNode(id, 0)
		c.awaitResumed(id)
		c.must("lam", "resume", id.String())
		expireLeases(c, "n1", "n2", "n3")
		c.checkpointNow(id)
		formattest.Must(t, os.WriteFile(gate, nil, 0o644))
		if got := r.endsWith(0); got != "ready\nready\n" {
			t.Errorf("the job has printed:\n%s", got)
		}
	})
}

// Open MPI's launcher aborts at a signal that comes before it has heard from all its daemons.
func TestHoldDuringTheStartOfOpenMPI(t *testing.T) {
	tier.Cluster(t)
	t.Parallel()
	asOneUser(t, func(t *testing.T, u user) {
		c := boot(t, u, 2, 1)
		needOpenMPI4(t)
		agent := c.dir + "/orted"
		formattest.Must(t, os.WriteFile(agent, []byte("#!/bin/sh\n: >$0.begun; until [ -e $0.go ]; do sleep .2; done; exec orted \"$@\"\n"), 0o755))
		r := c.start(2*time.Minute, "--launcher", "openmpi", "--mca", "orte_launch_agent", agent, "--files-exempt", "orted.*", "-n", "2", "--map-by", "node", "/bin/echo", "hello")
		c.await(time.Minute, "the slow daemon", func() bool {
			_, err := os.Stat(agent + ".begun")
			return err == nil || r.ended()
		})
		expireLeases(c, "n1", "n2", "n3")
		formattest.Must(t, os.WriteFile(agent+".go", nil, 0o644))
		if got := r.endsWith(0); got != "hello\nhello\n" || r.err.String() != "" {
			t.Errorf("the job has printed:\n%s%s", got, r.err.String())
		}
	})
}

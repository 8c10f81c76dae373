package e2e

import (
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/lampause/lampause/test/formattest"
	"github.com/lampause/lampause/test/progtest"
	"github.com/lampause/lampause/test/slurmtest"
	"github.com/lampause/lampause/test/tier"
)

// In the hosts' network, a job whose nodes have more sockets than a process may open is requeued, loses a node, and is requeued
// again. With LAM_TEST_LONG it has 50,000 connections.
func TestManyConnectionsUnderSlurm(t *testing.T) {
	tier.Site(t)
	processes, each, files, limit := 4, 300, uint64(1024), 3*time.Minute
	if os.Getenv("LAM_TEST_LONG") != "" {
		processes, each, files, limit = 25, 2001, 4096, 15*time.Minute
	}
	c := slurmtest.StartSite(t, 3, "KillWait=300")
	c.LimitOpenFiles(files)
	program, err := os.ReadFile(progtest.Build(t, "testdata/wide.c"))
	formattest.Must(t, err, os.WriteFile(c.Dir+"/wide", program, 0o755), progtest.Programs(t.Context(), "../..", c.Dir))
	read := func(name string) string {
		text, _ := os.ReadFile(c.Dir + "/" + name) // absent until the job starts
		return string(text)
	}
	defer func() { t.Log(read("err")) }()
	id := c.SubmitBy([]string{c.Dir + "/lam", "sbatch", "--lam-spares=1"},
		fmt.Sprintf("#!/bin/bash\nsrun -n 2 ./wide $(hostname) %d %d a b c\n", processes, each),
		"--nodes=3", "--ntasks-per-node=1", "--mem=4G", "--no-kill", "--open-mode=append", "--output=out", "--error=err")
	requeue := func() {
		const resumed = "from checkpoint"
		before := strings.Count(read("err"), resumed)
		c.Control("requeue", id)
		c.Until(id, limit, "it resumes", func(map[string]string) bool { return strings.Count(read("err"), resumed) > before })
	}
	loseNode := func() {
		c.PowerOff(c.Nodes[1])
		c.AwaitText("err", "recovered", limit)
		c.PowerOn(c.Nodes[1])
	}
	want, begin := "", time.Now()
	for i, fault := range []func(){requeue, loseNode, requeue} {
		gate := "abc"[i : i+1]
		want += fmt.Sprintf("at %s, limit %d\n", gate, files)
		c.AwaitText("out", want, limit)
		t.Logf("at %s after %v", gate, time.Since(begin))
		fault()
		formattest.Must(t, c.Command("touch", gate).Run())
	}
	c.Await(id, limit, "COMPLETED")
	if got := read("out"); got != want {
		t.Errorf("output:\n%swant:\n%s", got, want)
	}
	progtest.WantNoRefusal(t, read("err"))
}

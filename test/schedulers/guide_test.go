package schedulers

import (
	"context"
	"os"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/lampause/lampause/test/manualtest"
	"github.com/lampause/lampause/test/progtest"
	"github.com/lampause/lampause/test/slurmtest"
	"github.com/lampause/lampause/test/tier"
)

const (
	guide      = "../../docs/guide/"
	guideLimit = 6 * time.Minute // for a page, which takes two or three minutes
	emptyQueue = `[ -z "$(squeue --noheader)" ]`
)

// afterEnd holds a line of a page back until Slurm's queue is empty.
func afterEnd(line string) manualtest.Pause {
	return manualtest.Pause{Before: line, Until: emptyQueue}
}

// TestBatchGuide runs the examples of the guide's pages on batch systems, each on a cluster of its own.
func TestBatchGuide(t *testing.T) {
	tier.Site(t)
	t.Parallel()
	var all sync.WaitGroup // not t.Parallel, which runs only as many at once as there are processors
	for name, test := range map[string]func(*testing.T){"slurm": slurmGuide, "jobs": jobsGuide, "schedulers": schedulersGuide, "site": siteGuide} {
		all.Go(func() { t.Run(name, test) })
	}
	all.Wait()
}

func slurmGuide(t *testing.T) {
	c := guideSite(t, 3)
	must(t, progtest.BuildMPI(t.Context(), ".", c.Dir+"/work/ring", "../../examples/ring.c"))
	followOnSlurm(t, c, manualtest.Read(t, guide+"slurm.md").Paused(t,
		afterEnd("cat slurm-4711.out"),
		manualtest.Pause{Before: "cat slurm-4712.out", Until: "grep preflight slurm-4712.out"},
		manualtest.Pause{Before: "grep 'lam: run'", Until: "grep 'lam: run' slurm-4712.out"},
		afterEnd("cat >ring.sh"),
		manualtest.Pause{Before: "cat slurm-4713.out", Until: "lam jobs | grep '^4713 .* YES ' && touch ../lose-n2; " + emptyQueue},
		afterEnd("lam job 4714"),
		afterEnd("lam job 4716"),
	))
}

func jobsGuide(t *testing.T) {
	followOnSlurm(t, guideSite(t, 1), manualtest.Read(t, guide+"jobs.md").Paused(t,
		manualtest.Pause{Before: "lam jobs", Until: "grep 'step 1' slurm-4711.out"},
		afterEnd("lam resume 4711"),
		afterEnd("lam jobs"),
		afterEnd("cat slurm-4711.out"),
		afterEnd("cat slurm-4714.out"),
		manualtest.Pause{Before: "lam kill", Until: "lam jobs | grep '^4715 .* RUNNING '"},
		afterEnd("lam clean"),
	))
}

func siteGuide(t *testing.T) {
	page := manualtest.Read(t, guide+"site.md")
	measured := regexp.MustCompile(`[\d.]+([\dhms]*[hms]\b| us| MB/s| times|[MG]B)`)
	page.Output = regexp.MustCompile(`(?m)^(latency|bandwidth) +OK +`).ReplaceAllString(measured.ReplaceAllString(page.Output, "..."), "$1 ")
	followOnSlurm(t, guideSite(t, 3), page)
}

func schedulersGuide(t *testing.T) {
	h := newGridEngine(t, "ENABLE_ADDGRP_KILL=true")
	page := manualtest.Read(t, guide+"schedulers.md").Paused(t,
		manualtest.Pause{Before: "cat job.sh.o1", Until: "! qstat -j 1"},
		manualtest.Pause{Before: "lam vacate 2", Until: "grep 'step 1' job.sh.o2"},
		manualtest.Pause{Before: "lam resume 2", Until: "! qstat -j 2"},
		manualtest.Pause{Before: "lam jobs", Until: "grep 'lam: run 2' job.sh.o2"},
		manualtest.Pause{Before: "lam clean", Until: "! qstat -j 3"},
	)
	page.Check(t, h.asUser(t, h.dir, "mkdir work; cd work\n"+page.Script)+"\n")
}

// guideSite is a site whose first job has the number that the pages show.
func guideSite(t *testing.T, nodes int) *slurmtest.Cluster {
	t.Helper()
	c := slurmtest.StartSite(t, nodes, "FirstJobId=4711", "KillWait=30")
	must(t, progtest.Programs(t.Context(), "../..", c.Dir))
	must(t, c.Command("mkdir", "work").Run())
	return c
}

// followOnSlurm runs a page's script. Meanwhile it spares requeued jobs their two minutes in the queue, and
// switches node n2 off once the file lose-n2 exists.
func followOnSlurm(t *testing.T, c *slurmtest.Cluster, page manualtest.Page) {
	t.Helper()
	var out strings.Builder
	shell := c.Command("bash", "-ec", "cd work\n"+page.Script)
	shell.Stdout, shell.WaitDelay = &out, time.Second
	must(t, shell.Start())
	ctx, cancel := context.WithTimeout(t.Context(), guideLimit)
	defer cancel()
	var err error
	ended := make(chan struct{})
	go func() { defer close(ended); defer cancel(); err = shell.Wait() }()
	for lost := false; ctx.Err() == nil; time.Sleep(time.Second) {
		if _, err := os.Stat(c.Dir + "/lose-n2"); err == nil && !lost {
			lost = true
			c.PowerOff("n2")
		}
		waiting, err := c.Command("squeue", "--noheader", "--format=%A %r").Output()
		must(t, err)
		for line := range strings.Lines(string(waiting)) {
			if id, ok := strings.CutSuffix(line, " BeginTime\n"); ok {
				c.Until(id, patience, "started", func(job map[string]string) bool { return job["JobState"] != "PENDING" })
			}
		}
	}
	_ = shell.Process.Kill() // fails if it has ended
	<-ended
	if err != nil {
		logs, _ := c.Command("sh", "-c", "squeue; tail -n 30 work/slurm-*").CombinedOutput() // only for the report
		t.Fatalf("%v, after this output:\n%s\n%s", err, &out, logs)
	}
	page.Check(t, out.String())
}

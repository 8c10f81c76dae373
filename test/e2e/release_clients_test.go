package e2e

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/test/release"
	"github.com/lampause/lampause/test/tier"
)

// TestReleasedClients runs the mpirun and lam of releases against today's daemons, as users of the documented routes.
func TestReleasedClients(t *testing.T) {
	tier.Cluster(t)
	t.Parallel()
	forReleases(t, release.Since(release.Second), func(c *cluster, rel release.Commit) {
		programs := rel.Programs(c.t)
		c.refusals = []string{"descriptor 9"} // of uncheckpointable
		c.bootAgain(2, 1, "--slots", "2")
		for _, part := range []struct {
			name string
			test func(old *cluster)
		}{
			{"options", releasedOptions},
			{"exit codes", releasedExitCodes},
			{"signals", releasedSignals},
			{"orders", releasedOrders},
			{"recovery", releasedRecovery},
			{"listings", releasedListings},
			{"refusals", releasedRefusals},
		} {
			if !c.t.Run(part.name, func(t *testing.T) {
				old := c.withPrograms(programs)
				old.t = t
				part.test(old)
			}) {
				return // its job may still hold the nodes
			}
		}
		c.withPrograms(programs).must("lam", "halt")
	})
}

func releasedOptions(old *cluster) {
	for _, k := range []struct{ flags, script, want string }{
		{"-n 2 -l -x A=a -genv B b -wdir /usr", "echo $A$B $(pwd)", "[0] ab /usr\n[1] ab /usr\n"},
		{"-n 2 -l -ppn 1 --stdin 1", "cat", "[1] input\n"},
		{"--stdin none -genvnone", `/bin/cat; printf "no newline$HOME"`, "no newline"},
		{"-l -n 1 /bin/echo first : -n 1", "echo second", "[0] first\n[1] second\n"},
		{"-n 5 --oversubscribe --output committed", "echo x", "x\nx\nx\nx\nx\n"},
		{"--output-filename out -n 2 -H n2,n1 --map-by node --spares 1 --ckpt-interval 1h --on-failure restart " +
			"--no-spare abort --replicas 3 --files save --backing copy --crash-retries 4 --name all", "echo $PMI_RANK", ""},
	} {
		cmd := old.command(releaseWait, "mpirun", append(strings.Fields(k.flags), "/bin/sh", "-c", k.script)...)
		cmd.Stdin = strings.NewReader("input\n")
		if got := strings.Join(slices.Sorted(strings.Lines(old.follow(cmd).endsWith(0))), ""); got != k.want {
			old.t.Errorf("mpirun %s: printed %q, want %q", k.flags, got, k.want)
		}
	}
	if got := old.must("/bin/cat", "out.0.out", "out.1.out"); got != "0\n1\n" {
		old.t.Errorf("--output-filename: the files hold %q", got)
	}
	d := old.withPrograms(build().dir).job(job.ID(len(old.jobs())))
	s := d.Spec
	got := fmt.Sprintln(d.Nodes, s.MapBy, s.Spares, s.CkptInterval, s.OnFailure, s.NoSpare, s.Replicas, s.Files, s.Backing, s.CrashRetries, s.Name)
	if want := "[n2 n1] node 1 1h0m0s restart abort 3 save copy 4 all\n"; got != want {
		old.t.Errorf("the daemons understood %q, want %q", got, want)
	}
}

func releasedExitCodes(old *cluster) {
	for _, k := range []struct {
		program, arg string
		want         int
	}{{"exitcode", "7", 7}, {"abort", "9", 9}, {"segv", "1", 128 + int(syscall.SIGSEGV)}} {
		old.start(releaseWait, "-n", "2", filepath.Join(build().dir, k.program), k.arg).endsWith(k.want)
	}
	// The first checkpoint may come before the program has its obstacle, and then rightly succeeds.
	old.await(releaseWait, "a job that --preflight ends", func() bool {
		r := old.start(releaseWait, "--preflight", "/bin/sh", "-c", uncheckpointable)
		r.awaitText("ready")
		id := job.ID(len(old.jobs()))
		old.await(releaseWait, "the first checkpoint", func() bool { return r.ended() || old.job(id).Epoch > 0 })
		if !r.ended() {
			old.must("lam", "kill", id.String())
			return false
		}
		r.endsWith(job.ExitUsage)
		if said := r.err.String(); !strings.Contains(said, "--preflight") || !strings.Contains(said, "descriptor 9") {
			old.t.Errorf("--preflight does not name the obstacle: %s", said)
		}
		return true
	})
}

func releasedSignals(old *cluster) {
	r := old.start(releaseWait, "--ckpt-interval", "off", "/bin/sh", "-c",
		`trap "echo usr2" USR2; trap "echo term; exit 5" TERM; echo ready; while :; do sleep 0.05; done`)
	send := func(sig syscall.Signal) {
		if err := r.cmd.Process.Signal(sig); err != nil {
			old.t.Fatal(err)
		}
	}
	r.awaitText("ready")
	id := old.awaitNewestJob()
	send(syscall.SIGTSTP)
	old.await(releaseWait, "a stopped mpirun and a suspended job", func() bool {
		return stoppedProcesses(old.bins+"/mpirun") > 0 && old.job(id).State == job.Suspended
	})
	send(syscall.SIGCONT)
	old.awaitNewestJob()
	send(syscall.SIGHUP)
	r.endsWith(128 + int(syscall.SIGHUP))
	old.askAPI("/v1/jobs/" + id.String() + "/signal?n=12")
	r = old.startCommand(releaseWait, "lam", "attach", id.String())
	r.awaitText("usr2\n")
	send(syscall.SIGUSR2)
	r.awaitText("usr2\nusr2\n")
	send(syscall.SIGINT)
	if out := r.endsWith(5); out != "usr2\nusr2\nterm\n" {
		old.t.Errorf("lam attach printed %q", out)
	}
}

func releasedOrders(old *cluster) {
	old.lacksPages = false // only the clients are old
	s := old.startStaged("")
	for _, k := range []struct {
		order string
		want  job.State
	}{{"suspend", job.Suspended}, {"resume", job.Running}} {
		old.must("lam", k.order, s.id.String())
		old.await(releaseWait, "the effect of lam "+k.order, func() bool { return old.job(s.id).State == k.want })
	}
	before := s.vacate()
	s.wantUndisturbed(before + s.restartOn(old))

	r := old.start(releaseWait, "/bin/sleep", "1000")
	old.must("lam", "kill", old.awaitNewestJob().String())
	r.endsWith(128 + int(syscall.SIGKILL))
}

func releasedRecovery(old *cluster) {
	s := old.startStaged("17\n4711\n42\n", "--preflight")
	old.awaitEpoch(s.id, 0)
	events := old.startCommand(releaseWait, "lam", "events", "--follow", "--job", s.id.String())
	s.repeatStage()
	events.awaitText("recovery.done")
	s.pass(1, 2)
	s.wantUndisturbed(s.endsWith(0))
	if said := s.err.String(); !strings.Contains(said, "after the loss of") {
		old.t.Errorf("no summary of the recovery: %q", said)
	}
}

// releasedListings requires that all that the release's lam shows is what today's shows.
func releasedListings(old *cluster) {
	today, last := old.withPrograms(build().dir), fmt.Sprint(len(old.jobs()))
	for command, word := range map[string]string{
		"nodes": "leader", "jobs": "stages", "job " + last: "DONE", "events": "node.dead", "events --after 5 --job " + last: "job.ended",
	} {
		if table := old.must("lam", strings.Fields(command)...); !strings.Contains(table, word) {
			old.t.Errorf("lam %s lacks %q:\n%s", command, word, table)
		}
		var diff string
		if !eventually(releaseWait, func() bool { // the cluster may change between the two
			got := old.listing(command)
			diff = cmp.Diff(fieldsLike(got, today.listing(command)), any(got))
			return diff == ""
		}) {
			old.t.Fatalf("lam %s (-today +release):\n%s", command, diff)
		}
	}
}

func releasedRefusals(old *cluster) {
	for _, k := range []struct {
		command string
		code    int
		text    string
	}{
		{"mpirun -n 99 /bin/true", job.ExitNoNodes, "99 ranks"},
		{"mpirun -H n9 /bin/true", job.ExitNoNodes, "n9"},
		{"mpirun --spares 5 /bin/true", job.ExitNoNodes, "5 spares"},
		{"lam job 99", job.ExitUsage, "no job 99"},
		{"lam attach 99", job.ExitUsage, "no job 99"},
		{"lam restart 99", job.ExitUsage, "job 99"},
		{"lam checkpoint 1", job.ExitInternal, "not running"},
		{"lam fail n9", job.ExitUsage, "n9"},
	} {
		words := strings.Fields(k.command)
		r := old.startCommand(releaseWait, words[0], words[1:]...)
		if code, _ := r.wait(); code != k.code || !strings.Contains(r.err.String(), k.text) {
			old.t.Errorf("%s: exit code %d, want %d and %q: %s", k.command, code, k.code, k.text, r.err.String())
		}
	}
}

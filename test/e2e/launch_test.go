package e2e

import (
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/lampause/lampause/test/sitetest"
	"github.com/lampause/lampause/test/tier"
)

// sortedLines makes outputs comparable in which the lines of several ranks mix.
func sortedLines(s string) string {
	lines := strings.Split(strings.TrimSpace(s), "\n")
	slices.Sort(lines)
	return strings.Join(lines, "\n")
}

// Programs over one, two and four nodes, one and two ranks each, give what they
// give under the MPI's own launcher. Ranks poll, so that more of them than cores
// take turns of milliseconds: such programs do a handful of steps.
func TestSameResultsAsHydra(t *testing.T) {
	tier.Cluster(t)
	kernels := [][]string{{"cg.S"}, {"is.S"}, {"mg.S"}, {"pairs", "-n", "20", "-m", "100000"}}
	alone := kernels[:2] // pairs and ring want a peer
	few := [][]string{{"pairs", "-n", "3", "-m", "3000", "-k", "1"}, {"ring", "10", "1"}}
	fewest := [][]string{{"pairs", "-n", "1", "-m", "500", "-k", "1"}, {"ring", "3", "1"}}
	asOneUser(t, func(t *testing.T, u user) {
		c := boot(t, u, 4, 0)
		for _, shape := range []struct {
			nodes, ppn int
			programs   [][]string
		}{
			{1, 1, alone}, {1, 2, kernels}, {2, 1, kernels}, {2, 2, few}, {4, 1, few}, {4, 2, fewest},
		} {
			ranks := shape.nodes * shape.ppn
			for _, p := range shape.programs {
				args := append([]string{c.bins + "/" + p[0]}, p[1:]...)
				want := c.undisturbed(ranks, args...)
				got := c.mpirun(2*time.Minute, append([]string{"-n", fmt.Sprint(ranks), "-ppn", fmt.Sprint(shape.ppn)}, args...)...)
				if got != want {
					t.Errorf("%v on %d nodes with %d ranks each:\n%s\nwant\n%s", p, shape.nodes, shape.ppn, got, want)
				}
			}
		}
	})
}

func TestExitCodes(t *testing.T) {
	tier.Cluster(t)
	t.Parallel()
	asUsers(t, func(t *testing.T, u user) {
		c := boot(t, u, 2, 0)
		for _, p := range []struct {
			args []string
			code int
			says string
		}{
			{[]string{"-n", "2", "-ppn", "1", "exitcode", "7"}, 7, "rank"},
			{[]string{"-n", "2", "-ppn", "1", "abort", "9"}, 9, "MPI_Abort"},
			{[]string{"-n", "2", "segv"}, 128 + int(syscall.SIGSEGV), "signal 11"},
			{[]string{"-n", "2", "nosuchprogram"}, 64, "not found"},
			{[]string{"-n", "2", "/etc/passwd"}, 77, "not executable"},
			{[]string{"-n", "2", "--ckpt-intervall", "1s", "hello"}, 64, "did you mean --ckpt-interval"},
			{[]string{"-n", "1000", "hello"}, 69, "slots"},
			{[]string{"-n", "2", "--timeout", "1", "sleep", "60"}, 110, "time limit"},
		} {
			r := c.start(time.Minute, p.args...)
			code, _ := r.wait()
			if code != p.code || !strings.Contains(r.err.String(), p.says) {
				t.Errorf("mpirun %v: exit code %d, want %d; stderr %q, want %q in it", p.args, code, p.code, r.err.String(), p.says)
			}
		}
		t.Run("Open MPI", func(t *testing.T) { refuseOpenMPI(t, c) })
		t.Run("outside", func(t *testing.T) { reachMachine(t, c) })
		t.Run("daemons", func(t *testing.T) { reachNoDaemon(t, c) })
	})
}

// reachMachine has a rank connect to a server of the machine that the cluster is in. Where
// no links can be made, the user is told why that does not work.
func reachMachine(t *testing.T, c *cluster) {
	addresses, err := net.InterfaceAddrs()
	if err != nil {
		t.Fatal(err)
	}
	ip := ""
	for _, a := range addresses {
		if n, ok := a.(*net.IPNet); ok && n.IP.To4() != nil && !n.IP.IsLoopback() {
			ip = n.IP.String()
		}
	}
	if site.HasLogin() {
		ip = sitetest.LoginAddr
	}
	if ip == "" {
		t.Skip("the machine has no address but those of its loopback")
	}
	const port = "27017"
	program := c.buildOutside()
	server := c.command(2*time.Minute, program, "serve", ip, port)
	if err := server.Start(); err != nil {
		t.Fatal(err)
	}
	defer func() { _, _ = server.Process.Kill(), server.Wait() }()
	r := c.start(time.Minute, "-n", "1", "sh", "-c", program+" need "+ip+" "+port+" sleep 3 || sleep 3")
	code, _ := r.wait()
	want := "resets: 0"
	if c.command(time.Minute, "/bin/sh", "-c", ": <>/dev/net/tun").Run() != nil {
		want = "reach nothing outside of their job: "
	}
	if code != 0 || !strings.Contains(r.err.String(), want) {
		t.Errorf("exit code %d, stderr %q, want %q in it", code, r.err.String(), want)
	}
}

// refuseOpenMPI runs a program of Open MPI as ranks that do not find each other: where it
// is asked for, and where only the running process tells.
func refuseOpenMPI(t *testing.T, c *cluster) {
	mpicc, err := exec.LookPath(openMPI("mpicc"))
	if err != nil {
		t.Skipf("no program of Open MPI can be built: %v", err)
	}
	hello := filepath.Join(c.bins, "hello.openmpi")
	if out, err := exec.CommandContext(t.Context(), mpicc, "-o", hello, "../../examples/hello.c").CombinedOutput(); err != nil {
		t.Fatalf("%s: %v\n%s", mpicc, err, out)
	}
	for _, args := range [][]string{{"--launcher", "pmi", hello}, {"sh", "-c", hello}, {"sh", "-c", "sleep 0.3; " + hello}} {
		r := c.start(time.Minute, append([]string{"-n", "2", "-ppn", "1"}, args...)...)
		if code, out := r.wait(); code != 64 || !strings.Contains(r.err.String(), "Open MPI") || !strings.Contains(r.err.String(), "--launcher openmpi") {
			t.Errorf("mpirun %v: exit code %d, want 64\n%s%s", args, code, out, r.err.String())
		}
	}
}

// Every line of every rank arrives once and whole, also a long stdin's.
func TestStdio(t *testing.T) {
	tier.Cluster(t)
	t.Parallel()
	asOneUser(t, func(t *testing.T, u user) {
		c := boot(t, u, 2, 0)
		var want []string
		for r := range 2 {
			for i := range 500 {
				want = append(want, fmt.Sprintf("rank %d line %d", r, i))
			}
			want = append(want, fmt.Sprintf("rank %d done after 500", r))
		}
		got := c.mpirun(time.Minute, "-n", "2", "-ppn", "1", "lines", "500", "0", "100")
		if sortedLines(got) != sortedLines(strings.Join(want, "\n")) {
			t.Errorf("lines lost, doubled or mixed: %d bytes", len(got))
		}
		var in strings.Builder
		for i := range 20000 {
			fmt.Fprintf(&in, "input line %d\n", i)
		}
		r := &run{c: c, done: make(chan struct{})}
		r.cmd = c.command(time.Minute, "mpirun", "-n", "2", "-ppn", "1", "echo")
		r.cmd.Stdin = strings.NewReader(in.String())
		r.cmd.Stdout, r.cmd.Stderr = &r.out, &r.err
		r.waited = r.cmd.Run()
		close(r.done)
		if code, out := r.wait(); code != 0 || !strings.Contains(out, "input line 19999") {
			t.Errorf("echo: exit code %d, %d bytes\n%s", code, len(out), r.err.String())
		}
		// Who reads the output of a script ends after it.
		slow := `exec > >(while read -r l; do echo "$l"; done); seq 2000`
		if out := c.must("mpirun", "-n", "1", "bash", "-c", slow); strings.Count(out, "\n") != 2000 {
			t.Errorf("%d lines of 2000 behind a reader", strings.Count(out, "\n"))
		}
		// Without -n there is one rank on every node; the options are those of two launchers.
		out := c.must("mpirun", "-launcher", "ssh", "-perhost", "1", "--display-map", "--tag-output", "hostname")
		for _, want := range []string{" Data for node: n1\t", " Data for node: n2\t", "Process rank: 1 Bound", "[1,0]<stdout>:lam-j", "[1,1]<stdout>:lam-j"} {
			if strings.Count(out, want) != 1 {
				t.Errorf("%q is not there once: %s", want, out)
			}
		}
		t.Run("what ranks get", func(t *testing.T) { whatRanksGet(t, c) })
	})
}

// whatRanksGet looks at arguments and environment of ranks: they are the user's bytes,
// beginning with the name as it was typed, and the variables that scripts read.
func whatRanksGet(t *testing.T, c *cluster) {
	const name = "M\xfcller" // in Latin-1
	if err := os.WriteFile(filepath.Join(c.dir, name), []byte("found\x00"), 0o644); err != nil {
		t.Fatal(err)
	}
	out := c.must("mpirun", "-n", "4", "-ppn", "2", "-genv", "NAME", name, "cat", "/proc/self/cmdline", "/proc/self/environ", name)
	for want, times := range map[string]int{
		"cat\x00/proc/self/cmdline\x00/proc/self/environ\x00" + name + "\x00": 4, "\x00NAME=" + name + "\x00": 4, "\x00found\x00": 4,
		"\x00MPI_LOCALNRANKS=2\x00": 4, "\x00MPI_LOCALRANKID=1\x00": 2, "\x00OMPI_COMM_WORLD_RANK=3\x00": 1, "\x00OMPI_COMM_WORLD_LOCAL_RANK=0\x00": 2,
	} {
		if n := strings.Count(out, want); n != times {
			t.Errorf("%q is there %d times, want %d: %q", want, n, times, out)
		}
	}
}

// With checkpoints switched off a lost node ends the job, with a message that names
// node and ranks.
func TestNodeLossWithoutCheckpoint(t *testing.T) {
	tier.Cluster(t)
	t.Parallel()
	asOneUser(t, func(t *testing.T, u user) {
		c := boot(t, u, 2, 1)
		r := c.start(time.Minute, "-n", "2", "-ppn", "1", "--ckpt-interval", "off", "lines", "100000", "1000")
		c.await(20*time.Second, "job 1 runs", func() bool { return c.job(1).State == "RUNNING" })
		node := string(c.nodeOf(1, 1))
		c.must("lam", "fail", node)
		code, _ := r.wait()
		if says := r.err.String(); code != 69 || !strings.Contains(says, node) || !strings.Contains(says, "rank 1") {
			t.Errorf("exit code %d, stderr %q; want 69, naming %s and rank 1", code, says, node)
		}
	})
}

// More than 16 nodes of a local cluster boot in waves and know each other without ARP, and
// their pods are built a few at a time.
func TestMoreNodesThanAWave(t *testing.T) {
	tier.Cluster(t)
	asOneUser(t, func(t *testing.T, u user) {
		const n = 17
		c := boot(t, u, n, 0)
		got := c.mpirun(3*time.Minute, "-n", fmt.Sprint(n), "-ppn", "1", "--ckpt-interval", "off", "hostname")
		if names := slices.Compact(slices.Sorted(strings.Lines(got))); len(names) != n {
			t.Errorf("%d hosts answered:\n%s", len(names), got)
		}
	})
}

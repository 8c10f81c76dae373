package e2e

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/test/tier"
)

// A job under the unmodified launcher of its own MPI loses the node of a rank and that of
// the launcher, and ends with the output and the files that it has without lampause.
func TestOwnLaunchers(t *testing.T) {
	tier.Site(t)
	data := testdata(t)
	orterun := []string{openMPI("mpirun"), "--allow-run-as-root", "--oversubscribe", "-n", "2"}
	hydra := []string{"mpiexec.hydra", "-n", "2"}
	window := onTwoNodes("window", 2, "window.openmpi", "-n", "400", "-k", "5", "-u", "20000")
	// Its result depends on which ranks share a node, and without lampause there is only one.
	window.plain = append([]string{"mpirun", "--ckpt-interval", "off"}, window.args...)
	// The program that spawns hangs under Open MPI 5.0, also without lampause.
	spawns := hasOpenMPI + " && " + orterun[0] + " --allow-run-as-root --version | awk '/ 5[.]0[.]/ { exit 1 }' || exit 1"
	// PMIx 4 may close the socket of a process that has ended while libevent still watches it. The next socket with
	// that number is then missing from the epoll set, and its process hangs in MPI_Init, also without lampause.
	noEpoll := []string{"EVENT_NOEPOLL=1"}
	cores := min(runtime.NumCPU(), 4) // what computes has to outlast its losses on all of them
	python, melt := mpi4py(t, 2, 600), lammps(t, 2, 14, 600*cores)
	cases := []launchedCase{
		// One rank a node, and Open MPI's defaults. Processes that end put checkpoints off for
		// up to 6 s, so spawn runs longer.
		{name: "ring", needs: hasOpenMPI, plain: orterun, args: []string{"-N", "1"}, prog: []string{"ring.openmpi", "400", "5", "20000"}, pods: []int{1, 0}},
		{name: "spawn", needs: spawns, plain: orterun, args: []string{"-n", "2", "--map-by", "node"}, prog: []string{"spawn.openmpi", "720"}, pods: []int{1, 0}, env: noEpoll},
		// Two ranks a node, which share memory.
		window,
		python,
		melt,
		espresso(t, 2, 200, 8*cores),
		openFOAM(t, 2, 256, 60*cores),
		// Without Open MPI.
		{name: "no MPI", needs: "command -v /usr/bin/python3", plain: hydra, args: []string{"--launcher", "pmi", "-n", "2", "-ppn", "1"}, prog: []string{"/usr/bin/python3", data + "/store.py", "700"}, pods: []int{1, 0}},
		// On two nodes MPICH 4.0 may hang in MPI_Finalize under hydra, with lampause or without.
		{name: "hydra", plain: hydra, args: []string{"--launcher", "hydra", "-n", "2"}, prog: []string{"ring", "300", "20", "20000"}, pods: []int{0}},
	}
	asOneUser(t, func(t *testing.T, u user) {
		c := boot(t, u, 2, 1)
		c.buildOpenMPI("testdata/spawn.c", "../../examples/ring.c", "../../examples/window.c")
		for _, k := range tier.Sample(t, 2, cases, func(k launchedCase) string { return k.name }) {
			t.Run(k.name, func(t *testing.T) { k.run(t, c, 500*time.Millisecond, 4*time.Minute) })
		}
		t.Run("ssh", func(t *testing.T) { loseSSH(t, c) })
		t.Run("left behind", func(t *testing.T) { // connections, as prterun does
			r := c.start(time.Minute, "--launcher", "none", "-n", "2", "-ppn", "1", "sh", "-c", `ssh $(tail -n 1 $LAM_HOSTFILE | cut -d" " -f1) sleep 60 & sleep 0.5; echo done`)
			if code, out := r.wait(); code != 0 || out != "done\n" || strings.Contains(r.err.String(), "connection lost") {
				t.Errorf("exit code %d\n%s\n%s", code, out, r.err.String())
			}
		})
		t.Run("io_uring", func(t *testing.T) {
			loop := c.bins + "/loop"
			if out, err := exec.CommandContext(t.Context(), "gcc", "-o", loop, "testdata/loop.c").CombinedOutput(); err != nil {
				t.Fatalf("gcc: %v\n%s", err, out)
			}
			if out := c.mpirun(time.Minute, "--preflight", "loop"); out != "io_uring: Function not implemented\n" {
				t.Errorf("a program that would like to have a ring says %q", out)
			}
		})
		t.Run("names", func(t *testing.T) { // without a launcher of its own, too
			out := c.mpirun(time.Minute, "-n", "2", "-ppn", "1", "sh", "-c", "getent hosts $(hostname) | cut -d. -f1,3,4")
			if got := strings.Fields(sortedLines(out)); len(got) != 4 || got[0] != "10.0.11" || got[2] != "10.0.12" || !strings.HasSuffix(got[3], "-p1") {
				t.Errorf("hosts find themselves as %q", got)
			}
		})
	})
}

// openMPI names mpicc or mpirun of the Open MPI that programs are built with: Debian's, or
// the one whose programs are in the directory LAM_TEST_OPENMPI.
func openMPI(program string) string {
	if dir := os.Getenv("LAM_TEST_OPENMPI"); dir != "" {
		return filepath.Join(dir, program)
	}
	return program + ".openmpi"
}

// buildOpenMPI builds NAME.c as NAME.openmpi, where Open MPI is installed: all tests
// share the programs of MPICH.
func (c *cluster) buildOpenMPI(sources ...string) {
	mpicc, err := exec.LookPath(openMPI("mpicc"))
	if err != nil {
		return // their tests are skipped
	}
	for _, src := range sources {
		prog := c.bins + "/" + strings.TrimSuffix(filepath.Base(src), ".c") + ".openmpi"
		if out, err := exec.CommandContext(c.t.Context(), mpicc, "-O2", "-o", prog, src).CombinedOutput(); err != nil {
			c.t.Fatalf("%s: %v\n%s", mpicc, err, out)
		}
	}
}

// running waits for the only job that runs.
func (c *cluster) running() (id job.ID) {
	c.t.Helper()
	c.await(30*time.Second, "the job", func() bool {
		for _, j := range c.jobs() {
			if j.State == job.Running {
				id = j.Job
			}
		}
		return id != 0
	})
	return id
}

// loseNode takes the power from the node of a pod, and gives it back after the recovery.
func (c *cluster) loseNode(id job.ID, pod int) {
	c.t.Helper()
	c.awaitResumed(id)
	node, before := string(c.nodeOf(id, pod)), c.job(id).Recoveries
	c.must("lam", "fail", node)
	c.await(2*time.Minute, "the recovery from the loss of "+node, func() bool { return c.job(id).Recoveries > before })
	c.must("lam", "revive", node)
}

// awaitResumed waits until the leader has recorded a restart or a recovery. Ranks print before that.
func (c *cluster) awaitResumed(id job.ID) {
	c.t.Helper()
	c.await(2*time.Minute, "the end of the previous recovery", func() bool { return c.job(id).State != job.Recovering })
}

// loseSSH runs a program without MPI that works on all hosts of the job.
func loseSSH(t *testing.T, c *cluster) {
	script := `for h in $(cut -d" " -f1 $LAM_HOSTFILE); do
	echo "input of $h" | ssh $h 'read -r line; n=0; while [ $n -lt 40 ]; do n=$((n+1)); sleep 0.1; done; echo "$(hostname) $n, $line"; echo fine >&2; exit 3'
	echo "status $?"
done; ssh elsewhere true; echo "status $?"`
	r := c.start(2*time.Minute, "--launcher", "none", "-n", "2", "-ppn", "1", "--ckpt-interval", "500ms", "sh", "-c", script)
	id := c.running()
	c.awaitEpoch(id, 1)
	c.loseNode(id, 1)
	code, out := r.wait()
	says := r.err.String()
	hosts := regexp.MustCompile(`lam-j[0-9]+`).ReplaceAllString(out, "lam")
	want := "lam-p0 40, input of lam-p0\nstatus 3\nlam-p1 40, input of lam-p1\nstatus 3\nstatus 255\n"
	if code != 0 || c.job(id).Recoveries != 1 || hosts != want || strings.Count(says, "fine") != 2 || !strings.Contains(says, `"elsewhere" is no host of this job`) {
		t.Errorf("exit code %d, output\n%s\nwant\n%s\n%s", code, hosts, want, says)
	}
}

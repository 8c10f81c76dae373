package e2e

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/test/chaos"
	"github.com/lampause/lampause/test/tier"
)

// startFed starts a job whose input stays open, and returns when it is protected.
func (c *cluster) startFed(id job.ID, args ...string) (*run, *os.File) {
	c.t.Helper()
	from, input, err := os.Pipe()
	if err != nil {
		c.t.Fatal(err)
	}
	defer func() { _ = from.Close() }() // mpirun has its copy
	c.t.Cleanup(func() { _ = input.Close() })
	cmd := c.command(2*time.Minute, "mpirun", append([]string{"--ckpt-interval", "500ms"}, args...)...)
	cmd.Stdin = from
	r := c.follow(cmd)
	c.awaitEpoch(id, c.awaitEpoch(id, 0)) // pods hear of a commit after the log
	return r, input
}

// needOpenMPI boots a cluster that has programs of Open MPI.
func needOpenMPI(t *testing.T, u user, sources ...string) *cluster {
	if _, err := exec.LookPath(openMPI("mpicc")); err != nil {
		t.Skipf("no program of Open MPI can be built: %v", err)
	}
	c := boot(t, u, 2, 1)
	c.buildOpenMPI(sources...)
	return c
}

// startLines starts a job of Open MPI that prints until it is interrupted. It returns when
// an epoch has lines of both ranks.
func (c *cluster) startLines(id job.ID) *run {
	c.t.Helper()
	r := c.start(2*time.Minute, "--ckpt-interval", "500ms", "--output", "committed", "--mca", "mpi_yield_when_idle", "1",
		"-N", "1", "lines.openmpi", "100000", "10000")
	c.await(time.Minute, "lines of the ranks", func() bool { return strings.Contains(r.out.String(), " line 20\n") }) // behind a barrier
	c.awaitEpoch(id, c.job(id).Epoch)                                                                                 // pods hear of a commit after the log
	return r
}

// A pod of a job with a launcher is killed while its node lives. The other pod does not hear
// of it, and goes back in place. Of a keeper or rank that is killed the launcher may hear; the job goes on
// all the same.
func TestShieldUnderALauncher(t *testing.T) {
	tier.Cluster(t)
	asOneUser(t, func(t *testing.T, u user) {
		c := needOpenMPI(t, u, "../../examples/lines.c")
		r := c.startLines(1)
		for i, k := range []struct {
			what chaos.Process
			pod  int
		}{{chaos.Supervisor, 1}, {chaos.PodInit, 0}, {chaos.Rank, 1}} { // the rank is the keeper
			if hit(c.processes(c.nodeOf(1, k.pod), k.what), 0, syscall.SIGKILL) == nil {
				t.Fatalf("pod %d has no %v", k.pod, k.what)
			}
			c.await(time.Minute, "a recovery", func() bool { return r.ended() || c.job(1).Recoveries > i })
			begun := find(c.events(1), "recovery.begun")
			if len(begun) != i+1 || fmt.Sprint(begun[i].Data["pods"]) != fmt.Sprint([]int{k.pod}) {
				t.Fatalf("%v of pod %d is killed; recoveries: %+v", k.what, k.pod, begun)
			}
			c.awaitEpoch(1, c.job(1).Epoch)
		}
		killOne(t, c.dir, "100000", "lines.openmpi")
		c.await(time.Minute, "a recovery from the death of a rank", func() bool { return r.ended() || c.job(1).Recoveries > 3 })
		if r.ended() {
			t.Fatalf("the death of a rank ends the job\n%s", r.err.String())
		}
		interruptLines(t, r, "")
	})
}

// A protected job of Open MPI ends as its launcher says, and takes the orders that any job takes.
func TestOpenMPIEndsAndOrders(t *testing.T) {
	tier.Cluster(t)
	t.Parallel()
	asOneUser(t, func(t *testing.T, u user) {
		c := needOpenMPI(t, u, "../../examples/exitcode.c", "../../examples/abort.c", "../../examples/segv.c", "../../examples/lines.c")
		mpicc, _ := exec.LookPath(openMPI("mpicc")) // found above
		// No file tells which launcher a shell wants.
		c.env = append(c.env, "PATH="+c.bins+":"+filepath.Dir(mpicc)+":"+os.Getenv("PATH"))
		id := job.ID(0)
		for program, want := range map[string]int{"exitcode.openmpi 0": 0, "exitcode.openmpi ${code:-0} 0": 3, "abort.openmpi 9": 9, "segv.openmpi": 139} {
			id++
			r, input := c.startFed(id, "--launcher", "openmpi", "-N", "1", "sh", "-c", "read -r code; exec "+program)
			if _, err := input.WriteString("3\n"); err != nil { // for rank 0
				t.Fatal(err)
			}
			_ = input.Close()
			if code, _ := r.wait(); code != want || strings.Contains(r.err.String(), "connection lost") {
				t.Errorf("%s: exit code %d, want %d\n%s", program, code, want, r.err.String())
			}
		}
		orderAbout(t, c, id+1)
	})
}

// orderAbout suspends, resumes, vacates and restarts a job, attaches to it, and ends it by Ctrl-C.
func orderAbout(t *testing.T, c *cluster, id job.ID) {
	r := c.startLines(id)
	c.must("lam", "suspend", id.String())
	c.must("lam", "resume", id.String())
	c.awaitEpoch(id, c.job(id).Epoch+1)
	c.must("lam", "vacate", id.String())
	code, first := r.wait()
	if code != job.ExitCheckpoint {
		t.Fatalf("vacated: exit code %d\n%s", code, r.err.String())
	}
	epoch := c.job(id).Epoch
	c.must("lam", "restart", id.String())
	r = c.startCommand(time.Minute, "lam", "attach", id.String())
	c.awaitEpoch(id, epoch+2)
	interruptLines(t, r, first)
}

// interruptLines ends the job of startLines by Ctrl-C. Its lines have to go on after those of
// first, each once.
func interruptLines(t *testing.T, r *run, first string) {
	t.Helper()
	if err := r.cmd.Process.Signal(syscall.SIGINT); err != nil {
		t.Fatal(err)
	}
	code, rest := r.wait()
	for rank := range 2 {
		n := 0
		for line := range strings.Lines(first + rest) {
			if line == fmt.Sprintf("rank %d line %d\n", rank, n) {
				n++
			}
		}
		its := fmt.Sprintf("rank %d line", rank)
		if code == 0 || !strings.Contains(rest, its) || n != strings.Count(first+rest, its) {
			t.Errorf("exit code %d; lines of rank %d follow each other up to %d\n%s\n%s", code, rank, n, first+rest, r.err.String())
		}
	}
}

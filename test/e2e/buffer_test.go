package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/test/chaos"
	"github.com/lampause/lampause/test/formattest"
	"github.com/lampause/lampause/test/progtest"
	"github.com/lampause/lampause/test/tier"
)

// rewriter builds testdata/rewrite.c in the directory of c.
func rewriter(c *cluster) string {
	c.t.Helper()
	program := filepath.Join(c.dir, "rewrite")
	code, err := os.ReadFile(progtest.Build(c.t, "testdata/rewrite.c"))
	formattest.Must(c.t, err, os.WriteFile(program, code, 0o755))
	return program
}

// openGate creates a file that the rewriter waits for.
func openGate(c *cluster, name string) {
	c.t.Helper()
	formattest.Must(c.t, os.WriteFile(filepath.Join(c.dir, name), nil, 0o644))
}

// sumOf adds up a counter of a file in /proc/PID.
func sumOf(t *testing.T, pids []int, file, key string) (sum int64) {
	t.Helper()
	for _, pid := range pids {
		text, err := os.ReadFile(procfs.Path(pid, file))
		n, ok := procfs.Counter(text, key)
		if err != nil || !ok {
			t.Fatalf("%s of process %d: %v", key, pid, err)
		}
		sum += n
	}
	return sum
}

// A node holds no copy of its ranks' memory without checkpoints, and one with them. A rank that is known to rewrite
// its memory takes no page faults.
func TestCheckpointsCostOneCopy(t *testing.T) {
	tier.Cluster(t)
	t.Parallel()
	asOneUser(t, func(t *testing.T, u user) {
		const mb = 120
		c := boot(t, u, 1, 0)
		openGate(c, "begin")
		r := c.start(2*time.Minute, "-n", "1", "--ckpt-interval", "1h", rewriter(c), strconv.Itoa(mb), strconv.Itoa(mb), "0")
		c.await(time.Minute, "the rank", func() bool { return r.out.String() == "full\n" })
		rank, supervisor := c.processes("n1", chaos.Rank), c.processes("n1", chaos.Supervisor)
		faults := func() uint64 {
			st, err := procfs.ReadStat(rank[0])
			formattest.Must(t, err)
			return st.MinFlt
		}
		if held := sumOf(t, supervisor, "status", "RssAnon:") >> 10; held > mb/2 {
			t.Errorf("the supervisor holds %d MB before the first checkpoint", held)
		}
		before := faults()
		c.checkpointNow(1)
		if tracked := eventually(10*time.Second, func() bool { return faults()-before >= mb*256 }); !tracked {
			t.Log("this kernel does not track writes")
		}
		before = faults()
		for range 7 {
			c.checkpointNow(1)
		}
		epochs := c.job(1).Epochs
		if n, copies := faults()-before, epochs[len(epochs)-1].Copies>>20; n > mb*256/20 || copies < mb || copies > mb+10 {
			t.Errorf("seven checkpoints cost %d faults for %d pages, and hold %d MB", n, mb*256, copies)
		}
		if openGate(c, "end"); !eventually(time.Minute, r.ended) || r.out.String() != "full\nequal\n" {
			t.Errorf("the rank said %q", r.out.String())
		}
	})
}

// A checkpoint of idle ranks reads each copy of their memory once, to find damage, but not all of lampause's programs.
func TestSmallCheckpointReadsLittle(t *testing.T) {
	tier.Cluster(t)
	t.Parallel()
	asOneUser(t, func(t *testing.T, u user) {
		c := boot(t, u, 2, 1)
		openGate(c, "begin")
		script := `for h in $(cut -d" " -f1 $LAM_HOSTFILE); do ssh $h "cd $PWD && $0 20 0 0" & done; wait`
		r := c.start(2*time.Minute, "--launcher", "none", "-n", "2", "-ppn", "1", "--ckpt-interval", "1h", "sh", "-c", script, rewriter(c))
		c.await(time.Minute, "both ranks", func() bool { return r.out.String() == "full\nfull\n" })
		var ours []int
		for _, node := range []job.NodeID{"n1", "n2", "n3"} {
			ours = slices.Concat(ours, c.processes(node, chaos.Daemon), c.processes(node, chaos.Supervisor))
		}
		var before int64
		for range 3 {
			before = sumOf(t, ours, "io", "rchar:")
			c.checkpointNow(1)
		}
		const memory = 2 * 2 * 25 // MB, in two copies of two images
		if read := (sumOf(t, ours, "io", "rchar:") - before) >> 20; read > memory+40 {
			t.Errorf("the third checkpoint read %d MB", read)
		}
		if openGate(c, "end"); !eventually(time.Minute, r.ended) || !strings.HasSuffix(r.out.String(), "equal\nequal\n") {
			t.Errorf("the ranks said %q", r.out.String())
		}
	})
}

// A batch job that fills half or most of its control group's limit is checkpointed, can still grow into the memory of
// the buffer, and resumes with every word as it was.
func TestBatchJobWithinMemoryLimit(t *testing.T) {
	tier.Cluster(t)
	const limit = 800
	for _, percent := range []int{50, 85} {
		t.Run(fmt.Sprint(percent), func(t *testing.T) {
			asOneUser(t, func(t *testing.T, u user) {
				group, c, mb := progtest.NewMemoryGroup(t, limit<<20), prepare(t, u), limit*percent/100
				line := []string{"batch", "--lam-interval=1s", "--files-exempt", c.dir + "/[beg]*", rewriter(c), strconv.Itoa(mb), strconv.Itoa(mb), strconv.Itoa(limit*88/100 - mb)}
				r := c.startCommand(5*time.Minute, "lam", line...)
				committed := func() (newest int) {
					marks, _ := filepath.Glob(c.dir + "/.lam/*/*/*/COMMITTED")
					for _, mark := range marks {
						epoch, _ := strconv.Atoi(filepath.Base(filepath.Dir(mark)))
						newest = max(newest, epoch)
					}
					return newest
				}
				awaitCheckpoint := func(said string) {
					c.await(time.Minute, said, func() bool { return strings.Contains(r.out.String(), said) || r.ended() })
					after := committed()
					c.await(3*time.Minute, "a checkpoint", func() bool { return committed() > after || r.ended() })
				}
				awaitCheckpoint("")
				group.Add(family(r.cmd.Process.Pid)...)
				openGate(c, "begin")
				awaitCheckpoint("full")
				openGate(c, "grow")
				c.await(time.Minute, "the growth", func() bool { return strings.Contains(r.out.String(), "grown") || r.ended() })
				formattest.Must(t, r.cmd.Process.Signal(syscall.SIGTERM))
				if code, _ := r.wait(); code != job.ExitCheckpoint {
					t.Fatalf("exit code %d\n%s", code, r.err.String())
				}
				openGate(c, "end")
				r = c.startCommand(5*time.Minute, "lam", line...)
				if code, _ := r.wait(); code != 0 || !strings.HasSuffix(r.out.String(), "equal\n") || !strings.Contains(r.err.String(), "goes on from") {
					t.Errorf("exit code %d\n%s%s", code, r.out.String(), r.err.String())
				}
			})
		})
	}
}

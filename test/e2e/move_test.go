package e2e

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/lampause/lampause/internal/api/control"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/test/progtest"
	"github.com/lampause/lampause/test/tier"
)

// shifting is a job of testdata/shifts.c, which checks its own memory, clock, messages and file.
type shifting struct {
	*cluster
	id     job.ID
	client *run
	work   string
}

// shifts starts the program as job id, with so many MB a rank. mpi is "", "mpich" or "openmpi".
func (c *cluster) shifts(id job.ID, mpi string, mb int, flags ...string) *shifting {
	c.t.Helper()
	const source = "testdata/shifts.c"
	s := &shifting{cluster: c, id: id, work: filepath.Join(c.dir, fmt.Sprint("work", id))}
	exe := filepath.Join(c.dir, "shifts-"+mpi)
	if mpi == "mpich" {
		if err := progtest.BuildMPI(c.t.Context(), ".", exe, "-O2", "-DWITH_MPI", source); err != nil {
			c.t.Fatal(err)
		}
	} else {
		cc := map[string][]string{"": {"cc"}, "openmpi": {openMPI("mpicc"), "-DWITH_MPI"}}[mpi]
		if out, err := exec.CommandContext(c.t.Context(), cc[0], append(cc[1:], "-O2", "-o", exe, source)...).CombinedOutput(); err != nil {
			c.t.Fatalf("%v: %v\n%s", cc, err, out)
		}
	}
	c.must("/bin/mkdir", s.work)
	s.client = c.start(5*time.Minute, slices.Concat(flags, []string{"-wdir", s.work, exe, fmt.Sprint(mb), s.work + ".end"})...)
	c.await(time.Minute, "the ranks", func() bool { return strings.Contains(s.client.out.String(), "ready") || s.client.ended() })
	return s
}

// named returns the job's events of one name.
func (s *shifting) named(name string) []control.Event { return find(s.events(s.id), name) }

// moves drains the node of a pod, which has to go elsewhere without a rollback, and takes the node back.
func (s *shifting) moves(pod int) {
	s.t.Helper()
	from, before := s.nodeOf(s.id, pod), len(s.named("recovery.done"))
	s.must("lam", "drain", string(from))
	done := s.named("recovery.done")
	if len(done) != before+1 || done[before].Data["live"] != true || done[before].Data["lost_work_ms"] != 0.0 || s.nodeOf(s.id, pod) == from {
		s.t.Fatalf("pod %d did not move from %s live:\n%s", pod, from, s.must("lam", "events"))
	}
	if left, _ := filepath.Glob(fmt.Sprintf("%s/r/%s/pods/%d.%d", s.dir, from, s.id, pod)); len(left) > 0 {
		s.t.Errorf("the old pod is still there: %v", left)
	}
	s.must("lam", "drain", "--off", string(from))
}

// loses fails the node of a pod, and revives it after the recovery.
func (s *shifting) loses(pod int) {
	s.t.Helper()
	node, before := string(s.nodeOf(s.id, pod)), s.job(s.id).Recoveries
	s.must("lam", "fail", node)
	s.await(time.Minute, "the recovery", func() bool { return s.job(s.id).Recoveries > before })
	s.must("lam", "revive", node)
}

// ends has the ranks end, which must have found nothing wrong, and leave nothing but their logs.
func (s *shifting) ends() {
	s.t.Helper()
	s.must("/bin/touch", s.work+".end")
	if code, out := s.client.wait(); code != 0 || !strings.HasSuffix(out, "ready\nok\n") {
		s.t.Fatalf("exit code %d, output\n%s\nstderr\n%s", code, out, s.client.err.String())
	}
	s.await(time.Minute, "the end of all pods and journals", func() bool {
		pods, _ := filepath.Glob(fmt.Sprintf("%s/r/*/pods/%d.*", s.dir, s.id))
		files, _ := os.ReadDir(s.work)
		return len(pods) == 0 && !slices.ContainsFunc(files, func(f os.DirEntry) bool { return !strings.HasPrefix(f.Name(), "log.") })
	})
}

// Pods move without a rollback, also one after the other. A loss before the next checkpoint then returns to
// the one before the moves, files included.
func TestLiveMigration(t *testing.T) {
	tier.Cluster(t)
	t.Parallel()
	asOneUser(t, func(t *testing.T, u user) {
		c := boot(t, u, 2, 1)
		s := c.shifts(1, "mpich", 24, "-n", "4", "-ppn", "2", "--ckpt-interval", "1h")
		s.must("lam", "checkpoint", "1")
		s.moves(1)
		s.moves(0)
		s.moves(1)
		if n := len(s.named("checkpoint.committed")); n != 1 {
			t.Errorf("%d checkpoints, want the one that was asked for", n)
		}
		s.loses(0)
		s.ends()

		s = c.shifts(2, "", 24, "-n", "1", "--ckpt-interval", "off") // it gets a checkpoint to fall back on first
		s.moves(0)
		s.ends()

		if _, err := exec.LookPath(openMPI("mpicc")); err != nil {
			progtest.SkipPart(t, "Open MPI", err.Error())
			return
		}
		s = c.shifts(3, "openmpi", 24, "-n", "2", "-ppn", "1", "--ckpt-interval", "1h")
		s.moves(0) // with the launcher
		s.must("lam", "checkpoint", "3")
		s.moves(1)
		s.ends()
	})
}

// Ranks with files on their node's own disk leave from a checkpoint, to which a later loss can return.
func TestMoveWithScratchFiles(t *testing.T) {
	tier.Cluster(t)
	t.Parallel()
	asOneUser(t, func(t *testing.T, u user) {
		c := boot(t, u, 2, 1)
		file := strings.TrimSpace(c.must("/bin/mktemp", "-u", "/var/tmp/lam-move.XXXXXX"))
		t.Cleanup(func() { _ = os.Remove(file) })
		s := c.shifts(1, "", 8, "-n", "1", "--ckpt-interval", "1h", "-wdir", filepath.Join(c.dir, "work1"),
			"sh", "-c", `echo x >"$0"; shift 2; exec "$@"`, file)
		s.must("lam", "drain", string(s.nodeOf(1, 0)))
		given, done := s.named("move.abandoned"), s.named("recovery.done")
		if len(given) != 1 || !strings.Contains(fmt.Sprint(given[0].Data["reason"]), file) || len(done) != 1 || done[0].Data["live"] == true {
			t.Errorf("the ranks did not leave from a checkpoint:\n%s", s.must("lam", "events"))
		}
		s.ends()
	})
}

// A spare holds the memory of a large pod, follows its checkpoints, and continues those very processes after a
// loss or a drain.
func TestWarmSpare(t *testing.T) {
	tier.Cluster(t)
	t.Parallel()
	asOneUser(t, func(t *testing.T, u user) {
		const mb = 96
		c := boot(t, u, 2, 1)
		s := c.shifts(1, "mpich", mb, "-n", "2", "-ppn", "1", "--ckpt-interval", "1h", "--warm-spare", "always")
		large := func(node job.NodeID) (pids []int) {
			for _, pid := range family(c.initPID(node)) {
				text, _ := procfs.Read(pid, "status") // nothing: it has ended
				exe, _ := os.Readlink(procfs.Path(pid, "exe"))
				if kb, _ := procfs.Counter(text, "RssAnon:"); strings.Contains(exe, "shifts") && kb>>10 > mb*3/4 {
					pids = append(pids, pid)
				}
			}
			return pids
		}
		for _, leave := range []func(int){s.loses, s.moves} {
			spare := job.NodeID("n3")
			if s.nodeOf(1, 1) == spare {
				spare = "n2"
			}
			s.must("lam", "checkpoint", "1")
			var held []int
			c.await(time.Minute, "both pods on standby", func() bool { held = large(spare); return len(held) == 2 })
			s.must("lam", "checkpoint", "1")
			leave(1)
			c.await(time.Minute, "the end of the other standby", func() bool { return len(large(spare)) == 1 })
			if now := large(spare); !slices.Contains(held, now[0]) {
				t.Errorf("%s held %v, and runs %v", spare, held, now)
			}
		}
		s.must("lam", "checkpoint", "1")
		s.ends()
	})
}

package e2e

import (
	"crypto/sha256"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/test/progtest"
	"github.com/lampause/lampause/test/tier"
)

// TestFilesOfRanks: ranks on several nodes change files of their own and one that they
// share, and a node loses its power in the middle. The job ends with the files of an
// undisturbed run, and nothing beside them. So does one that is stopped, and restarted from
// its images; one that is dropped leaves no journals.
func TestFilesOfRanks(t *testing.T) {
	tier.Cluster(t)
	t.Parallel()
	tier.Pick(asUsers, asOneUser)(t, func(t *testing.T, u user) {
		c := boot(t, u, 2, 1)
		program := filepath.Join(c.dir, "writers")
		if err := progtest.BuildMPI(t.Context(), ".", program, "-O1", "testdata/writers.c"); err != nil {
			t.Fatal(err)
		}
		in := func(name string) string {
			dir := filepath.Join(c.dir, name)
			c.must("/bin/mkdir", dir)
			return dir
		}
		args := func(dir, steps, pause string) []string {
			return []string{"-n", "3", "--ckpt-interval", "500ms", "-wdir", dir, program, steps, pause}
		}
		want := c.mpirun(time.Minute, args(in("calm"), "150", "0")...)

		r := c.start(3*time.Minute, args(in("loss"), "150", "20000")...)
		c.awaitEpoch(2, 1)
		c.must("lam", "fail", string(c.nodeOf(2, 1)))
		c.sameFiles(r, "loss", want)

		r = c.start(3*time.Minute, args(in("restart"), "150", "20000")...)
		c.awaitEpoch(3, 1)
		c.must("lam", "vacate", "3")
		if code, _ := r.wait(); code != job.ExitCheckpoint {
			t.Errorf("vacated: exit code %d\n%s", code, r.err.String())
		}
		if left := journals(c.dir); len(left) != 1 {
			t.Errorf("journals of a job that can go on: %v", left)
		}
		if err := os.WriteFile(filepath.Join(c.dir, "restart", "shared"), []byte("spoilt"), 0o644); err != nil { //nolint:gosec // as the program has it
			t.Fatal(err)
		}
		c.follow(c.command(time.Minute, "lam", "restart", "3")).endsWith(job.ExitConflict)
		c.must("lam", "restart", "3", "--set-aside-changed")
		c.await(time.Minute, "the end of the restarted job", func() bool { return c.job(3).State.Final() })
		c.sameFiles(r, "restart", "")

		r = c.start(3*time.Minute, args(in("dropped"), "150", "20000")...)
		c.awaitEpoch(4, 0)
		c.must("lam", "vacate", "4")
		_, _ = r.wait()
		c.must("lam", "halt", "--purge")
		if left := journals(c.dir); len(left) > 0 {
			t.Errorf("journals of a job that was dropped: %v", left)
		}
	})
}

// TestLockOutlivesItsNode: a file server keeps the lock of a lost node for a while; here the
// test has it. The recovery waits. It used to fail eight times at once, and end the job.
func TestLockOutlivesItsNode(t *testing.T) {
	tier.Cluster(t)
	asOneUser(t, func(t *testing.T, u user) {
		c := boot(t, u, 2, 1)
		program := filepath.Join(c.dir, "writers")
		if err := progtest.BuildMPI(t.Context(), ".", program, "-O1", "testdata/writers.c"); err != nil {
			t.Fatal(err)
		}
		c.must("/bin/mkdir", c.dir+"/calm", c.dir+"/loss")
		want := c.mpirun(time.Minute, "-n", "2", "-ppn", "1", "-wdir", c.dir+"/calm", program, "150", "0")
		r := c.start(3*time.Minute, "-n", "2", "-ppn", "1", "--ckpt-interval", "500ms", "-wdir", c.dir+"/loss", program, "150", "20000", "lock")
		c.awaitEpoch(2, 1)
		c.must("lam", "suspend", "2") // the job must not end before its loss
		log, err := os.OpenFile(c.dir+"/loss/log.1.0", os.O_WRONLY, 0)
		if err != nil {
			t.Fatal(err)
		}
		defer log.Close()
		taken := make(chan error, 1)
		go func() { taken <- unix.FcntlFlock(log.Fd(), unix.F_OFD_SETLKW, &unix.Flock_t{Type: unix.F_WRLCK}) }()
		c.must("lam", "fail", string(c.nodeOf(2, 1)))
		if err := <-taken; err != nil {
			t.Fatal(err)
		}
		c.await(time.Minute, "the wait for the lock", func() bool {
			logs, _ := filepath.Glob(c.dir + "/r/*/pods/2.1/pod.log")
			return slices.ContainsFunc(logs, func(name string) bool {
				said, _ := os.ReadFile(name)
				return strings.Contains(string(said), "waiting for a lock")
			})
		})
		if err := log.Close(); err != nil {
			t.Fatal(err)
		}
		c.must("lam", "resume", "2")
		c.sameFiles(r, "loss", want)
	})
}

// TestLargeFileOfRanks: ranks on two nodes change one large file in place, and a node loses its
// power. Only what they change is kept.
func TestLargeFileOfRanks(t *testing.T) {
	tier.Cluster(t)
	t.Parallel()
	progtest.SkipIfBlocksAreShared(t)
	asOneUser(t, func(t *testing.T, u user) {
		c := boot(t, u, 2, 1)
		program := filepath.Join(c.dir, "large")
		if err := progtest.BuildMPI(t.Context(), ".", program, "-O1", "testdata/large.c"); err != nil {
			t.Fatal(err)
		}
		args := func(dir, hurry string) []string {
			c.must("/bin/mkdir", filepath.Join(c.dir, dir))
			return []string{"-n", "2", "-ppn", "1", "--ckpt-interval", "500ms", "-wdir", filepath.Join(c.dir, dir), program, "400", hurry}
		}
		want := c.mpirun(time.Minute, args("calm", program)...)

		r := c.start(3*time.Minute, args("loss", c.dir+"/hurry")...)
		c.await(time.Minute, "the file is large", func() bool { return progtest.Room(filepath.Join(c.dir, "loss")) >= 80<<20 })
		epoch := c.awaitEpoch(2, c.awaitEpoch(2, c.job(2).Epoch))
		kept := func() int64 {
			newest, _ := filepath.Glob(fmt.Sprintf("%s/.lampause-*/epoch-%d", c.dir, epoch))
			return progtest.Room(newest...)
		}
		c.await(time.Minute, "a change since an epoch", func() bool { epoch = c.job(2).Epoch; return kept() >= 64<<10 })
		if got := kept(); got > 9*64<<10 {
			t.Errorf("eight blocks of 64 KiB change, and the journal of an epoch takes %d bytes", got)
		}
		c.must("lam", "fail", string(c.nodeOf(2, 1)))
		c.await(time.Minute, "the recovery", func() bool { return c.job(2).Incarnation > 1 })
		c.must("/bin/mkdir", c.dir+"/hurry")
		c.sameFiles(r, "loss", want)
		if said := r.err.String(); strings.Contains(said, "loss/large") {
			t.Errorf("the file is named: %s", said)
		}
	})
}

// sameFiles waits for a run, and wants the output and the files of the undisturbed one.
func (c *cluster) sameFiles(r *run, dir, want string) {
	c.t.Helper()
	if code, out := r.wait(); want != "" && (code != 0 || out != want) {
		c.t.Errorf("%s: exit code %d, output %q, want %q\n%s", dir, code, out, want, r.err.String())
	}
	c.sameAsCalm(dir)
}

// sameAsCalm wants the files of the undisturbed run in a directory, and nothing beside it.
func (c *cluster) sameAsCalm(dir string) {
	c.t.Helper()
	if d := cmp.Diff(filesBelow(c.t, c.dir+"/calm"), filesBelow(c.t, c.dir+"/"+dir)); d != "" {
		c.t.Errorf("%s: other files than undisturbed (-want +got):\n%s", dir, d)
	}
	c.await(10*time.Second, "no journals are left", func() bool { return len(journals(c.dir)) == 0 })
}

// journals lists what keeps the way back of files below dir.
func journals(dir string) []string {
	beside, _ := filepath.Glob(dir + "/.lampause-*")
	within, _ := filepath.Glob(dir + "/*/.lampause-*")
	return append(beside, within...)
}

// filesBelow describes all files below a directory, by name.
func filesBelow(t *testing.T, dir string) map[string]string {
	t.Helper()
	out := map[string]string{}
	err := filepath.WalkDir(dir, func(path string, e fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		info, err := e.Info()
		if err != nil {
			return err
		}
		text := info.Mode().String()
		if info.Mode().IsRegular() {
			b, err := os.ReadFile(path)
			if err != nil {
				return err
			}
			if text += fmt.Sprintf(" %.2000q", b); len(b) > 2000 {
				text += fmt.Sprintf(" %x", sha256.Sum256(b))
			}
		}
		out[strings.TrimPrefix(path, dir)] = text
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return out
}

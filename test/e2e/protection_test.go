package e2e

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/test/tier"
)

// talker is a client whose messages are read while it runs.
type talker struct {
	c    *cluster
	cmd  *exec.Cmd
	file string
}

func (c *cluster) talk(name string, args ...string) *talker {
	c.t.Helper()
	f, err := os.CreateTemp(c.dir, "stderr")
	if err != nil {
		c.t.Fatal(err)
	}
	defer func() { _ = f.Close() }() // the client has its own
	k := &talker{c: c, cmd: c.command(time.Minute, name, args...), file: f.Name()}
	k.cmd.Stderr = f
	if err := k.cmd.Start(); err != nil {
		c.t.Fatal(err)
	}
	c.t.Cleanup(func() { _, _ = k.cmd.Process.Kill(), k.cmd.Wait() }) // of a test that failed before its end
	return k
}

func (k *talker) said() string {
	text, err := os.ReadFile(k.file)
	if err != nil {
		k.c.t.Fatal(err)
	}
	return string(text)
}

// A job that cannot be checkpointed says so and why, to a client that comes
// later, too, and says when it is protected at last. What its recovery cannot put
// back is said at the end.
func TestWhatIsNotPromisedIsSaid(t *testing.T) {
	tier.Cluster(t)
	asOneUser(t, func(t *testing.T, u user) {
		c := boot(t, u, 2, 1)
		c.refusals = []string{"fanotify"}
		watch := filepath.Join(c.bins, "watch")
		if out, err := exec.CommandContext(t.Context(), "gcc", "-o", watch, "testdata/watch.c").CombinedOutput(); err != nil {
			t.Fatalf("gcc: %v\n%s", err, out)
		}
		c.must("/bin/mkdir", "work")
		first := c.talk("mpirun", "-wdir", "work", "-n", "2", "-ppn", "1", "--ckpt-interval", "200ms", "watch", c.dir+"/results")
		clients := []*talker{first}
		await := func(text string) {
			t.Helper()
			c.await(20*time.Second, text, func() bool {
				for _, k := range clients {
					if !strings.Contains(k.said(), text) {
						return false
					}
				}
				return true
			})
		}
		await("job 1 is not protected")
		if out := c.must("lam", "jobs"); !strings.Contains(out, "fanotify") {
			t.Errorf("lam jobs does not say why:\n%s", out)
		}
		clients = append(clients, c.talk("lam", "attach", "1"))
		await("job 1 is not protected")
		await("fanotify")
		if err := first.cmd.Process.Signal(syscall.SIGUSR1); err != nil {
			t.Fatal(err)
		}
		await("job 1 is protected: epoch")
		other := c.talk("/bin/sh", "-c", `while echo other >>"$0"; do sleep 0.01; done`, c.dir+"/results.0")
		c.awaitEpoch(1, c.awaitEpoch(1, c.job(1).Epoch))
		c.must("lam", "fail", string(c.nodeOf(1, 1)))
		c.await(30*time.Second, "a recovery", func() bool { return c.job(1).Recoveries == 1 && c.job(1).State != "RECOVERING" })
		if err := other.cmd.Process.Kill(); err != nil {
			t.Fatal(err)
		}
		if notes := strings.Join(c.job(1).Notes, "\n"); !strings.Contains(notes, "results.0") {
			t.Errorf("lam job does not name the file: %s", notes)
		}
		if err := first.cmd.Process.Signal(syscall.SIGUSR2); err != nil {
			t.Fatal(err)
		}
		for _, k := range clients {
			err := k.cmd.Wait()
			t.Logf("%v:\n%s", k.cmd.Args, k.said())
			for _, text := range []string{"1 recovery", "results.0 was changed by somebody else"} {
				if k.cmd.ProcessState.ExitCode() != job.ExitInternal || strings.Count(k.said(), text) != 1 {
					t.Errorf("%v ended with %v, want status 70, and once %q", k.cmd.Args, err, text)
				}
			}
		}
	})
}

package e2e

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/lampause/lampause/internal/api/control"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/test/tier"
)

// Where each fault of a node, a daemon or a rank in the middle of a checkpoint
// or a recovery is tested:
//
//   - at every single step, all kinds, also two at a time: scheduler/conduct,
//     in virtual time
//   - with real ranks, ops that fail and pods that vanish: lamd/pod
//   - on real clusters: this package; random moments: TestChaos

// events returns what happened to a job.
func (c *cluster) events(id job.ID) []control.Event {
	c.t.Helper()
	var out []control.Event
	for line := range strings.Lines(c.must("lam", "events", "--job", id.String(), "-o", "json")) {
		var e control.Event
		// What the API has in data stands beside the rest here.
		if err := errors.Join(json.Unmarshal([]byte(line), &e), json.Unmarshal([]byte(line), &e.Data)); err != nil {
			c.t.Fatal(err)
		}
		out = append(out, e)
	}
	return out
}

// find returns the events of that name.
func find(all []control.Event, name string) []control.Event {
	var out []control.Event
	for _, e := range all {
		if e.Event == name {
			out = append(out, e)
		}
	}
	return out
}

// spoil changes a byte in the manifest of an image wherever it is stored, and
// returns at how many nodes.
func (c *cluster) spoil(id job.ID, epoch job.Epoch, pod int) int {
	c.t.Helper()
	files, err := filepath.Glob(fmt.Sprintf("%s/s/*/jobs/%d/%d/pod%d/manifest", c.dir, id, epoch, pod))
	if err != nil {
		c.t.Fatal(err)
	}
	for _, f := range files {
		b, err := os.ReadFile(f)
		if err != nil {
			c.t.Fatal(err)
		}
		b[len(b)/2] ^= 1
		// Epochs may share files: this one gets a file of its own.
		if err := os.Remove(f); err != nil {
			c.t.Fatal(err)
		}
		if err := os.WriteFile(f, b, 0o600); err != nil {
			c.t.Fatal(err)
		}
		if err := os.Chown(f, c.u.uid, c.u.uid); err != nil && os.Getuid() == 0 {
			c.t.Fatal(err)
		}
	}
	return len(files)
}

// Every copy of an image of the newest epoch is damaged when its node is lost:
// the job goes on from the epoch before, all of it, and the user is told. With
// that one damaged as well it stops and names the rank.
func TestDamagedImages(t *testing.T) {
	tier.Cluster(t)
	t.Parallel()
	asOneUser(t, func(t *testing.T, u user) {
		c := boot(t, u, 2, 2)
		flags := []string{"-n", "2", "-ppn", "1", "--ckpt-interval", "1h"}
		want := c.reference(2, 1, program(400))
		r := c.start(3*time.Minute, mpirunArgs(flags, program(400))...)
		c.await(30*time.Second, "the job", func() bool { return c.job(2).State == job.Running })
		two := func() []control.EpochInfo {
			c.must("lam", "checkpoint", "2")
			c.must("lam", "checkpoint", "2")
			var epochs []control.EpochInfo
			c.await(30*time.Second, "two epochs", func() bool {
				epochs = c.job(2).Epochs
				return len(epochs) == 2
			})
			return epochs
		}
		epochs := two()
		if n := c.spoil(2, epochs[1].Epoch, 1); n < 2 {
			t.Fatalf("image of pod 1 at epoch %d on %d nodes", epochs[1].Epoch, n)
		}
		c.must("lam", "fail", string(c.nodeOf(2, 1)))
		c.await(time.Minute, "a recovery", func() bool { return c.job(2).Recoveries == 1 })
		back := find(c.events(2), "recovery.fallback")
		if len(back) != 1 || back[0].Epoch != epochs[0].Epoch {
			t.Errorf("events of falling back: %+v; want epoch %d", back, epochs[0].Epoch)
		}
		if code, got := r.wait(); code != 0 || got != want {
			t.Errorf("exit code %d, output\n%s\nwant\n%s\nstderr\n%s", code, got, want, r.err.String())
		}
		if says := r.err.String(); !strings.Contains(says, fmt.Sprintf("no intact image of epoch %d", epochs[1].Epoch)) {
			t.Errorf("stderr %q does not tell that epoch %d was given up", says, epochs[1].Epoch)
		}
	})
}

// leader returns the node that leads the scheduler.
func (c *cluster) leader() string {
	c.t.Helper()
	var id string
	c.await(20*time.Second, "a leader", func() bool {
		var nodes []control.Node
		if err := json.Unmarshal([]byte(c.must("lam", "nodes", "-o", "json")), &nodes); err != nil {
			c.t.Fatal(err)
		}
		for _, n := range nodes {
			if n.Raft == "leader" && !n.Old {
				id = string(n.Node)
			}
		}
		return id != ""
	})
	return id
}

// The leader of the scheduler loses its power, and so does the one after it;
// mpirun talked to one of them.
func TestLossOfLeaders(t *testing.T) {
	tier.Cluster(t)
	t.Parallel()
	asOneUser(t, func(t *testing.T, u user) {
		c := boot(t, u, 2, 3) // five voters
		want := c.reference(2, 1, program(300))
		r := c.start(3*time.Minute, mpirunArgs([]string{"-n", "2", "-ppn", "1", "--replicas", "3", "--ckpt-interval", "500ms"}, program(300))...)
		epoch := c.awaitEpoch(2, 0)
		c.must("lam", "fail", c.leader())
		c.awaitEpoch(2, epoch)
		c.must("lam", "fail", c.leader())
		if code, got := r.wait(); code != 0 || got != want {
			t.Errorf("exit code %d, output\n%s\nwant\n%s\nstderr\n%s", code, got, want, r.err.String())
		}
	})
}

// Of four nodes three vote. The leader is lost, then the next leader: the fourth node has taken
// the first one's vote by then, and the two that are left go on with both ranks.
func TestTwoLossesOfFour(t *testing.T) {
	tier.Cluster(t)
	t.Parallel()
	asOneUser(t, func(t *testing.T, u user) {
		c := boot(t, u, 2, 2)
		want := c.reference(2, 1, program(900))
		r := c.start(3*time.Minute, mpirunArgs([]string{"-n", "2", "-ppn", "1", "--ckpt-interval", "500ms"}, program(900))...)
		c.awaitEpoch(2, 0)
		c.must("lam", "fail", c.leader())
		living := regexp.MustCompile(`(?m) alive .* (voter|leader) *$`)
		c.await(time.Minute, "three voters again", func() bool {
			nodes, _ := c.command(20*time.Second, "lam", "nodes").Output() // none without a leader
			return len(living.FindAll(nodes, -1)) == 3 && strings.Contains(string(nodes), " dead ")
		})
		c.awaitEpoch(2, c.awaitEpoch(2, 0)+1) // the next one may have been under way
		c.must("lam", "fail", c.leader())
		c.leader()
		if c.job(2).State.Final() {
			t.Error("the job did not outlive the second loss, or was over before")
		}
		if code, got := r.wait(); code != 0 || got != want {
			t.Errorf("exit code %d, output\n%s\nwant\n%s\nstderr\n%s", code, got, want, r.err.String())
		}
	})
}

// False alarms. The network is away for longer than any lease, and nobody reaches anybody:
// the ranks stand still, and the same processes go on when it is back. Then a daemon
// hangs, its node is taken for dead and its ranks are rebuilt elsewhere, while the old
// ones are still there. They stand still when their lease has run out, before the new ones
// go on, and die when the daemon is back, as a new boot.
func TestFalseAlarm(t *testing.T) {
	tier.Cluster(t)
	t.Parallel()
	outage := 15 * time.Second
	if os.Getenv("LAM_TEST_LONG") != "" {
		outage = time.Minute
	}
	asOneUser(t, func(t *testing.T, u user) {
		c := boot(t, u, 2, 1)
		want := c.reference(2, 1, program(400))
		r := c.start(3*time.Minute, mpirunArgs([]string{"-n", "2", "-ppn", "1", "--ckpt-interval", "500ms"}, program(400))...)
		epoch := c.awaitEpoch(2, 0)
		ranks := c.ranks("pairs")
		c.network(false)
		time.Sleep(outage)
		c.network(true)
		c.awaitEpoch(2, epoch+1) // the next one may have been under way
		if now := c.ranks("pairs"); len(ranks) != 2 || !slices.Equal(now, ranks) || c.job(2).Recoveries != 0 {
			t.Errorf("the ranks were %v before the outage, and are %v after it", ranks, now)
		}

		node := string(c.nodeOf(2, 1))
		if node == c.leader() {
			node = string(c.nodeOf(2, 0))
		}
		pid := c.daemon(node)
		if err := syscall.Kill(pid, syscall.SIGSTOP); err != nil {
			t.Fatal(err)
		}
		c.await(time.Minute, "a recovery", func() bool { return c.job(2).Recoveries == 1 })
		if err := syscall.Kill(pid, syscall.SIGCONT); err != nil {
			t.Fatal(err)
		}
		c.await(time.Minute, node+" back as a new boot", func() bool {
			var nodes []control.Node
			if err := json.Unmarshal([]byte(c.must("lam", "nodes", "-o", "json")), &nodes); err != nil {
				t.Fatal(err)
			}
			for _, n := range nodes {
				if string(n.Node) == node {
					return n.State == "alive" && n.Boot > 1
				}
			}
			return false
		})
		if code, got := r.wait(); code != 0 || got != want {
			t.Errorf("exit code %d, output\n%s\nwant\n%s\nstderr\n%s", code, got, want, r.err.String())
		}
	})
}

// network takes the switch between all nodes away, or brings it back.
func (c *cluster) network(on bool) {
	c.t.Helper()
	state := map[bool]string{false: "down", true: "up"}[on]
	c.must("/usr/bin/nsenter", "-t", strconv.Itoa(c.described().HolderPID), "-U", "--preserve-credentials", "-n", "ip", "link", "set", "lam0", state)
}

// ranks lists the processes of a program.
func (c *cluster) ranks(program string) []string {
	var out []string
	for _, p := range leftovers(c.dir) {
		if f := strings.Fields(p); len(f) > 1 && strings.HasSuffix(f[1], program) {
			out = append(out, f[0])
		}
	}
	slices.Sort(out)
	return out
}

// daemon returns the process of a node's lamd.
func (c *cluster) daemon(node string) int {
	c.t.Helper()
	for _, p := range leftovers(c.dir) {
		f := strings.Fields(p)
		if len(f) > 4 && f[2] == "run" && strings.Contains(p, "--node "+node+" ") {
			pid, err := strconv.Atoi(f[0])
			if err != nil {
				c.t.Fatal(err)
			}
			return pid
		}
	}
	c.t.Fatalf("no daemon of %s", node)
	return 0
}

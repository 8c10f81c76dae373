package e2e

import (
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/lampause/lampause/internal/api/control"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/test/tier"
)

// uncheckpointable is a shell script that holds a descriptor which no checkpoint can keep.
const uncheckpointable = "echo ready; exec 9</proc/self/ns/time; echo open; exec sleep 1000"

// askAPI sends a POST to node n1 as the cluster's user, and returns the body of a successful answer.
func (c *cluster) askAPI(path string) string {
	c.t.Helper()
	answer := c.must("/bin/sh", "-c", `printf 'POST %s HTTP/1.0\r\n\r\n' "$0" | nc -U "$1"`, path, c.dir+"/r/n1/"+control.Socket)
	head, body, _ := strings.Cut(answer, "\r\n\r\n")
	if !strings.HasPrefix(head, "HTTP/1.0 200") {
		c.t.Fatalf("POST %s: %s", path, answer)
	}
	return body
}

func (c *cluster) obstacles(id job.ID) []string {
	c.t.Helper()
	var answer control.Preflight
	if err := json.Unmarshal([]byte(c.askAPI("/v1/jobs/"+id.String()+"/preflight")), &answer); err != nil {
		c.t.Fatal(err)
	}
	return answer.Obstacles
}

// TestPreflightRequest requires the obstacles of all ranks, and that asking does a job no harm.
func TestPreflightRequest(t *testing.T) {
	tier.Cluster(t)
	asOneUser(t, func(t *testing.T, u user) {
		c := boot(t, u, 2, 1)
		r := c.start(releaseWait, "-l", "-n", "2", "-ppn", "1", "--ckpt-interval", "off", "/bin/sh", "-c", "(sleep 1000 &); "+uncheckpointable)
		r.awaitText("[0] open")
		r.awaitText("[1] open")
		id := c.awaitNewestJob()
		if got := strings.Join(c.obstacles(id), "\n"); strings.Count(got, "descriptor 9") != 2 || strings.Count(got, "\n") != 1 {
			t.Errorf("want a descriptor of each rank, and no orphan, got:\n%s", got)
		}
		c.must("lam", "kill", id.String())
		r.endsWith(137)

		s := c.startStaged("1\n2\n3\n")
		for _, order := range []string{"checkpoint", "suspend", "resume"} {
			c.must("lam", order, s.id.String())
			if got := c.obstacles(s.id); len(got) > 0 {
				t.Errorf("obstacles after lam %s: %q", order, got)
			}
			if order == "suspend" {
				c.await(releaseWait, "two ranks that are still stopped", func() bool { return stoppedProcesses(s.dir+"/stages") == 2 })
			}
		}
		s.repeatStage()
		s.pass(1, 2)
		s.wantUndisturbed(s.endsWith(0))
	})
}

// TestTrialRestore: jobs of both MPIs pass --preflight undisturbed, and one that cannot be restored is ended.
func TestTrialRestore(t *testing.T) {
	tier.Cluster(t)
	tryRestores(t)
}

func tryRestores(t *testing.T) {
	asOneUser(t, func(t *testing.T, u user) {
		c := prepare(t, u)
		c.bootAgain(2, 1)
		s := c.startStaged("1\n2\n3\n", "--preflight")
		c.wantTrials(s.id)
		s.pass(0, 1, 2)
		s.wantUndisturbed(s.endsWith(0))

		c.buildOpenMPI("../../examples/ring.c")
		for _, program := range []string{"ring", "ring.openmpi"} {
			r := c.start(3*releaseWait, "--preflight", "-n", "4", "-ppn", "2", program, "1000000", "5", "20000")
			id := c.running()
			c.wantTrials(id)
			c.must("lam", "kill", id.String())
			r.endsWith(137)
		}

		c.refusals = []string{"trial restore failed"}
		// The first checkpoint may come before the program has its descriptor, and then rightly succeeds.
		c.await(releaseWait, "a job that --preflight ends", func() bool {
			r := c.start(releaseWait, "--preflight", "/bin/sh", "-c", "echo ready; exec 8</dev/null 9</proc/$$/fdinfo/8; exec sleep 1000")
			r.awaitText("ready")
			id := job.ID(len(c.jobs()))
			c.await(releaseWait, "the first checkpoint", func() bool { return r.ended() || c.job(id).Epoch > 0 })
			if !r.ended() {
				c.must("lam", "kill", id.String())
				return false
			}
			if r.endsWith(job.ExitUsage); !strings.Contains(r.err.String(), "trial restore failed") {
				t.Errorf("the cause is not named: %s", r.err.String())
			}
			return true
		})
	})
}

// wantTrials requires that both pods of a job have rebuilt an image by its first commit.
func (c *cluster) wantTrials(id job.ID) {
	c.t.Helper()
	c.must("lam", "checkpoint", id.String())
	logs := c.must("/bin/sh", "-c", `find "$0" -name pod.log -exec grep -H 'trial restore' {} + || true`, c.dir+"/r")
	passed := map[string]bool{}
	for line := range strings.Lines(logs) {
		if file, entry, _ := strings.Cut(line, ":"); strings.Contains(entry, `"job":`+id.String()+",") && !strings.Contains(entry, `"error"`) {
			passed[file] = true
		}
	}
	if len(passed) != 2 {
		c.t.Errorf("trials of job %v:\n%s", id, logs)
	}
}

// TestDamagedBase: a checkpoint does not inherit the damage of the previous image.
func TestDamagedBase(t *testing.T) {
	tier.Cluster(t)
	asOneUser(t, func(t *testing.T, u user) {
		c := boot(t, u, 2, 1)
		s := c.startStaged("")
		c.must("lam", "checkpoint", s.id.String())
		if c.must("/bin/sh", "-ec", `for f in $(find "$0" -name 'p*.pages'); do
			echo damage | dd of=$f bs=1 seek=5000 conv=notrunc status=none; echo $f; done`, c.dir) == "" {
			t.Fatal("no image found")
		}
		s.repeatStage()
		s.pass(1, 2)
		s.wantUndisturbed(s.endsWith(0))
	})
}

// stoppedProcesses counts the processes of a program that a signal has stopped.
func stoppedProcesses(program string) (n int) {
	dirs, _ := filepath.Glob("/proc/[0-9]*")
	for _, dir := range dirs {
		argv, _ := os.ReadFile(dir + "/cmdline") // the process may be gone
		status, _ := os.ReadFile(dir + "/status")
		if strings.HasPrefix(string(argv), program) && strings.Contains(string(status), "T (stopped)") {
			n++
		}
	}
	return n
}

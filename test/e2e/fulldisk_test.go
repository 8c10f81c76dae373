package e2e

import (
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/test/tier"
)

// onSmallDisk starts two ranks on a disk of 100 MB. The second does some work after a checkpoint, and both then wait at
// the gate b. sh runs a command in their directory.
func onSmallDisk(t *testing.T, interval, work string, test func(c *cluster, r *run, sh func(string) string)) {
	t.Helper()
	if os.Geteuid() != 0 {
		t.Skip("only root can mount a file system")
	}
	asOneUser(t, func(t *testing.T, u user) {
		c := prepare(t, u)
		c.must("/bin/mkdir", "disk")
		c.mount("tmpfs", "disk", "mode=777,size=100m")
		c.must("/bin/mkdir", "disk/job")
		sh := func(script string) string { return c.must("/bin/sh", "-ec", "cd disk/job; "+script) }
		sh("echo first >results; fallocate -l 60M raw")
		c.bootAgain(2, 1)
		const gate = `gate() { [ $PMI_RANK = 0 ] || echo at $1; until [ -e $0/$1 ]; do sleep 0.05; done; }; `
		r := c.start(3*time.Minute, "-n", "2", "-ppn", "1", "--ckpt-interval", interval, "-wdir", c.dir+"/disk/job",
			"sh", "-c", gate+"gate a; [ $PMI_RANK = 0 ] || { "+work+"; }; gate b", c.dir)
		r.awaitText("at a")
		c.must("lam", "checkpoint", "1")
		c.must("/bin/touch", "a")
		r.awaitText("at b")
		test(c, r, sh)
	})
}

// A recovery without room stops the job, and so does a restart. With room the job ends as if undisturbed.
func TestRecoveryOnAFullDisk(t *testing.T) {
	tier.Cluster(t)
	t.Parallel()
	onSmallDisk(t, "1h", "exec 3>>results; head -c 30M /dev/zero >&3", func(c *cluster, r *run, sh func(string) string) {
		refused := func(r *run) {
			r.endsWith(job.ExitConflict)
			if said := r.err.String(); !regexp.MustCompile(`need 4\d\.\dMB`).MatchString(said) || strings.Contains(said, "--keep-changed") {
				t.Errorf("the refusal says:\n%s", said)
			}
		}
		c.must("lam", "fail", string(c.nodeOf(1, 1)))
		refused(r)
		c.must("/bin/touch", "b")
		refused(c.startCommand(time.Minute, "lam", "restart", "1"))
		sh("truncate -s 30M raw; lam jobs | grep STOPPED")
		c.startCommand(time.Minute, "lam", "restart", "1", "--attach").endsWith(0)
		if got := sh("wc -c <results"); got != "31457286\n" {
			t.Errorf("the results have %s bytes", got)
		}
	})
}

// A job whose journal has lost a file is at risk until the next checkpoint, which comes at once unless they are off.
func TestCheckpointAfterLoss(t *testing.T) {
	tier.Cluster(t)
	t.Parallel()
	for _, interval := range []string{"1h", "off"} {
		t.Run(interval, func(t *testing.T) {
			onSmallDisk(t, interval, "wc -c <raw >>results; rm raw", func(c *cluster, r *run, sh func(string) string) {
				awaitListing := func(pattern string) {
					c.await(time.Minute, pattern, func() bool { return regexp.MustCompile(pattern).MatchString(c.must("lam", "jobs")) })
				}
				if interval == "off" {
					awaitListing(" 1 +AT_RISK .*raw could not be kept")
					c.must("lam", "checkpoint", "1")
				}
				awaitListing(" 2 +YES ")
				c.loseNode(1, 1)
				c.must("/bin/touch", "b")
				if r.endsWith(0); sh("cat results") != "first\n62914560\n" {
					t.Errorf("results: %q", sh("cat results"))
				}
			})
		})
	}
}

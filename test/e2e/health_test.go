package e2e

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/lampause/lampause/test/tier"
)

// Ranks stay on an unhealthy node while the only spare is unhealthy too, and leave by themselves when it has
// recovered. A check that fails everywhere drains nothing.
func TestHealthCheck(t *testing.T) {
	tier.Cluster(t)
	t.Parallel()
	asOneUser(t, func(t *testing.T, u user) {
		c := prepare(t, u)
		c.bootAgain(3, 1, "--slots", "1", "--health-interval", "200ms", "--health", "! cat "+c.dir+"/sick.$LAM_NODE 2>/dev/null")
		set := func(reason string, nodes ...string) {
			t.Helper()
			for _, n := range nodes {
				file := filepath.Join(c.dir, "sick."+n)
				if reason == "" {
					os.Remove(file)
					continue
				}
				c.must("/bin/sh", "-c", `echo "$1" >$2.new && mv $2.new $2`, "sh", reason, file)
			}
		}
		listed := func(pattern string) {
			t.Helper()
			c.await(time.Minute, pattern, func() bool { return regexp.MustCompile(pattern).MatchString(c.must("lam", "nodes")) })
		}
		gate := filepath.Join(c.dir, "gate")
		r := c.start(3*time.Minute, "-n", "3", "--ckpt-interval", "off", "--files", "seek", "/bin/sh", "-c", "echo begun; until [ -e "+gate+" ]; do sleep 0.2; done; echo ended")
		c.await(time.Minute, "the ranks", func() bool { return strings.Count(r.out.String(), "begun") == 3 })

		set("fan stands", "n4")
		listed(`n4 .* drained .* fan stands\n`)
		set("memory errors", "n2")
		listed(`n2 .* drained .* 1:1 .* memory errors\n`)
		c.await(time.Minute, "a warning", func() bool { return strings.Contains(r.err.String(), "there is no spare") })
		if out, err := c.command(time.Minute, "lam", "drain", "--off", "n2").CombinedOutput(); err != nil || !strings.Contains(string(out), "n2 stays drained until") {
			t.Errorf("drain --off: %v\n%s", err, out)
		}

		set("", "n4")
		listed(`n4 .* alive .* 1:1 `)
		set("no file server", "n1", "n3", "n4")
		listed(`(?s)(alive[^\n]* ignored, as most nodes fail.*){4}`)
		c.must("/bin/touch", gate)
		if code, got := r.wait(); code != 0 || got != strings.Repeat("begun\n", 3)+strings.Repeat("ended\n", 3) {
			t.Errorf("exit code %d, output\n%s\nstderr\n%s", code, got, r.err.String())
		}
	})
}

package e2e

import (
	"os"
	"strings"
	"testing"
	"time"

	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/test/formattest"
	"github.com/lampause/lampause/test/tier"
)

// In the hosts' network, connections that look alike share one reading of their options. What a program changes before
// the first checkpoint, between two, or after a recovery comes back, in place and on a spare.
func TestChangedSocketOptionsComeBack(t *testing.T) {
	tier.Cluster(t)
	script, err := os.ReadFile("testdata/options.py")
	formattest.Must(t, err)
	for _, like := range tier.Names(t, 1, "debian12", "rhel9", "rhel8", "debian12+firewall") {
		t.Run(like, func(t *testing.T) {
			t.Setenv(kernel.WithoutEnv, strings.TrimSuffix(like, "+firewall"))
			users := usersHere(t)
			c := prepare(t, users[len(users)-1])
			bootBehind(c, like, 2, 1)
			r := c.start(5*time.Minute, "-n", "2", "-ppn", "1", "--ckpt-interval", "1h", "--launcher", "pmi", "/usr/bin/python3", "-c", string(script), c.dir)
			id := c.running()
			for i, gate := range []string{"a", "b", "c"} {
				r.awaitText("at " + gate)
				if c.checkpointNow(id); i > 0 {
					c.loseOnly(id, 1)
				}
				formattest.Must(t, os.WriteFile(c.dir+"/"+gate, nil, 0o644))
			}
			if out := r.endsWith(0); out != "at a\nat b\nat c\n" {
				t.Errorf("the program says\n%s", out)
			}
		})
	}
}

package e2e

import (
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/lampause/lampause/test/formattest"
	"github.com/lampause/lampause/test/sitetest"
	"github.com/lampause/lampause/test/tier"
)

// Connections that wait for a busy rank to accept them are checkpointed, rolled back, moved and rebuilt.
func TestQueuedConnections(t *testing.T) {
	tier.Cluster(t)
	for _, name := range tier.Names(t, 1, "open", "firewall", "open+rhel8", "firewall+rhel8", "open+rhel9") {
		t.Run(name, func(t *testing.T) {
			network, kernel, imitated := strings.Cut(name, "+")
			if imitated {
				sitetest.Imitate(t, kernel)
			}
			if _, err := exec.LookPath(openMPI("mpicc")); err != nil {
				t.Skip(err)
			}
			users := usersHere(t)
			c := prepare(t, users[len(users)-1])
			c.buildOpenMPI("testdata/queued.c")
			bootBehind(c, network, 2, 2)
			r := c.start(5*time.Minute, "-n", "2", "-ppn", "1", "--ckpt-interval", "1h", "queued.openmpi", c.dir)
			r.awaitText("at a")
			id := c.awaitNewestJob()
			c.checkpointNow(id)
			formattest.Must(t, os.WriteFile(c.dir+"/a", nil, 0o644))
			r.awaitText("at b") // the first client has been accepted
			c.loseOnly(id, 1)
			c.checkpointNow(id)
			c.loseOnly(id, 0)
			c.must("lam", "drain", string(c.nodeOf(id, 1)))
			formattest.Must(t, os.WriteFile(c.dir+"/b", nil, 0o644))
			if out, want := r.endsWith(0), "at a\nat b\nsum 2\n"; out != want {
				t.Errorf("the program says\n%s\nwant\n%s", out, want)
			}
		})
	}
}

package e2e

import (
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/lampause/lampause/test/tier"
)

// lateReader reads the next rank's key after the barrier, and again at each of two gates in the directory $0.
const lateReader = `ask() { echo "cmd=$*" >&$PMI_FD; read -ru$PMI_FD reply; }
ask init pmi_version=1 pmi_subversion=1
ask put kvsname=x key=k$PMI_RANK value=v$PMI_RANK
ask barrier_in
next=$(((PMI_RANK + 1) % PMI_SIZE))
for gate in . first second; do
	until [ -e $0/$gate ]; do sleep 1; done
	ask get kvsname=x key=k$next
	[ "${reply##*=}" = v$next ] || { echo "$reply"; exit 1; }
	echo "read at $gate"
done
ask barrier_in
ask finalize`

// Images lack the PMI keys of other pods. A rank still finds them after the loss of its node, and after a restart.
func TestPMIKeysAreFoundLater(t *testing.T) {
	tier.Cluster(t)
	t.Parallel()
	nodes := 3
	if os.Getenv("LAM_TEST_LONG") != "" {
		nodes = 18 // enough for the tree
	}
	asOneUser(t, func(t *testing.T, u user) {
		c := boot(t, u, nodes, 1)
		gates := c.dir + "/gates"
		c.must("/bin/mkdir", gates)
		r := c.start(10*time.Minute, "-n", fmt.Sprint(nodes), "-ppn", "1", "--ckpt-interval", "1h", "/bin/bash", "-c", lateReader, gates)
		allRead := func(gate string) {
			t.Helper()
			c.await(3*time.Minute, "the keys at "+gate, func() bool { return r.ended() || strings.Count(r.out.String(), "read at "+gate) >= nodes })
			if r.ended() {
				t.Fatalf("%s%s", r.out.String(), r.err.String())
			}
		}
		allRead(".")
		c.checkpointNow(1)
		c.loseNode(1, 1)
		c.must("/bin/mkdir", gates+"/first")
		allRead("first")
		c.must("lam", "vacate", "1")
		r.wait()
		c.must("/bin/mkdir", gates+"/second")
		if out := c.must("lam", "restart", "1", "--attach"); strings.Count(out, "read at second\n") != nodes {
			t.Errorf("after the restart:\n%s", out)
		}
	})
}

package e2e

import (
	"strings"
	"testing"

	"github.com/lampause/lampause/test/tier"
)

// flood has rank 1 fill a connection after gate a, which rank 0 reads only after gate b.
const flood = `
import os, random, select, socket, time
def gate(name):
    print("at", name, flush=True)
    while not os.path.exists(os.environ["HOME"] + "/" + name): time.sleep(0.05)
random.seed(1)
data = random.getrandbits(8 << 24).to_bytes(1 << 24, "big")
if os.environ["PMI_RANK"] == "0":
    listener = socket.create_server(("", 7000))
    os.symlink(socket.gethostname(), "server")
    c = listener.accept()[0]
    gate("a"); gate("b")
    print("equal", c.makefile("rb").read(len(data)) == data)
else:
    while not os.path.islink("server"): time.sleep(0.05)
    c = socket.create_connection((os.readlink("server"), 7000))
    gate("a")
    sent = 0
    while select.select([], [c], [], 0.3)[1]: sent += c.send(data[sent:sent + 65536], socket.MSG_DONTWAIT)
    print("full", flush=True)
    c.sendall(data[sent:]); c.recv(1)
`

// Pods ask each other only if bytes are in flight, and these outlive a move and a loss.
func TestPodsPairTheirConnections(t *testing.T) {
	tier.Cluster(t)
	t.Parallel()
	for _, network := range tier.Names(t, 1, "open", "firewall") {
		t.Run(network, func(t *testing.T) {
			c := prepare(t, usersHere(t)[0])
			bootBehind(c, network, 2, 1)
			r := c.onTwoNodes(nil, `exec /usr/bin/python3 -c "$0"`, flood)
			checkpoint := func(wantPair bool) {
				t.Helper()
				c.must("lam", "checkpoint", "1")
				all := find(c.events(1), "checkpoint.committed")
				if last := all[len(all)-1].Data; (last["pair_ms"] != nil) != wantPair {
					t.Errorf("want the step pair: %v; the checkpoint has %v", wantPair, last)
				}
			}
			checkpoint(false)
			c.must("/bin/touch", "a")
			r.awaitText("full")
			c.drain(1, 0)
			checkpoint(true)
			c.loseNode(1, 1)
			c.must("/bin/touch", "b")
			if out := r.endsWith(0); !strings.Contains(out, "equal True") {
				t.Errorf("the ranks have printed:\n%s", out)
			}
		})
	}
}

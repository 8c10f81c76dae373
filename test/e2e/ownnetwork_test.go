package e2e

import (
	"testing"
	"time"

	"github.com/lampause/lampause/test/tier"
)

// In the hosts' network, a container with a network namespace has its own loopback.
func TestContainerWithOwnNetwork(t *testing.T) {
	tier.Cluster(t)
	asOneUser(t, func(t *testing.T, u user) {
		const program = `import os, socket
os.system("ip link set lo up")
server = socket.create_server(("127.0.0.1", 7000))
socket.create_connection(server.getsockname()).send(b"arrived")
print(server.accept()[0].recv(7).decode())`
		c := prepare(t, u)
		c.bootAgain(1, 0)
		if got := c.mpirun(time.Minute, "-n", "1", "unshare", "-Urn", "/usr/bin/python3", "-c", program); got != "arrived\n" {
			t.Errorf("the program says %q", got)
		}
	})
}

package e2e

import (
	"strings"
	"testing"
)

// askDaemons sends a request without a certificate to the daemon at each address, and prints the first line of the answer.
const askDaemons = `use IO::Socket::INET;
for $addr (@ARGV) {
	$s = IO::Socket::INET->new("$addr:7948") or die "$!";
	print $s "GET /v1/nodes HTTP/1.0\r\n\r\n";
	print scalar <$s>;
}`

// reachNoDaemon: ranks are on the network of the daemons, which serve only each other there.
func reachNoDaemon(t *testing.T, c *cluster) {
	out := c.must("mpirun", "-n", "1", "perl", "-e", askDaemons, c.machine("n1").Addr.String(), c.machine("n2").Addr.String())
	if rest := strings.ReplaceAll(out, "HTTP/1.0 400 Bad Request", ""); strings.TrimSpace(rest) != "" { // of TLS
		t.Errorf("the rank is told\n%s", out)
	}
}

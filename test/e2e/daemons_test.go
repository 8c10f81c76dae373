package e2e

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/lampause/lampause/job"
)

// intrude sends a datagram to a closed port of each address, and connects to the ports of its
// daemon: by the way out, and bound to the link of the pod.
const intrude = `use Socket;
for $addr (@ARGV) { for $link ("", "eth0") { for $port (9, 7946, 7947, 7948) {
	socket(my $s, AF_INET, $port == 9 ? SOCK_DGRAM : SOCK_STREAM, 0) or die "$!";
	setsockopt($s, SOL_SOCKET, 25, $link) or die "SO_BINDTODEVICE: $!" if $link;
	setsockopt($s, SOL_SOCKET, SO_SNDTIMEO, pack("qq", 0, $link ? 100000 : 999999));
	next unless connect($s, sockaddr_in($port, inet_aton($addr)));
	if ($port == 9) { send($s, "x", 0) } else { print "connected to $addr:$port $link\n" }
}}}`

// reachNoDaemon: the daemons of a local cluster believe whoever is on their network, so no
// packet of a rank may get there.
func reachNoDaemon(t *testing.T, c *cluster) {
	nodes := []job.NodeID{"n1", "n2"}
	strays := func() (counts []string) { // datagrams for closed ports
		for _, n := range nodes {
			b, err := os.ReadFile(fmt.Sprintf("/proc/%d/net/snmp", c.initPID(n)))
			if err != nil {
				t.Fatal(err)
			}
			text := string(b)
			counts = append(counts, strings.Fields(text[strings.LastIndex(text, "\nUdp: "):])[2]) // Udp: InDatagrams NoPorts
		}
		return counts
	}
	before := strays()
	if out := c.must("mpirun", "-n", "1", "perl", "-e", intrude, c.machine(nodes[0]).Addr.String(), c.machine(nodes[1]).Addr.String()); out != "" {
		t.Errorf("the rank has\n%s", out)
	}
	if after := strays(); fmt.Sprint(after) != fmt.Sprint(before) {
		t.Errorf("the nodes have got %v datagrams for closed ports, %v before the rank ran", after, before)
	}
}

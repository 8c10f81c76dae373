package sandbox

import (
	"net/netip"
	"testing"

	"github.com/lampause/lampause/mpi/remote"
)

func TestSiteHosts(t *testing.T) {
	const file = `# made by the provisioning
127.0.0.1	localhost localhost.localdomain
::1 localhost ip6-localhost
127.0.1.1 n1.example.org n1

10.1.0.1 n1 # its real address
10.1.0.9	licence.example.org licence`
	const want = "127.0.0.1 localhost.localdomain\n::1 ip6-localhost\n10.1.0.1 n1\n10.1.0.9 licence.example.org licence\n"
	for _, node := range []string{"n1", "n1.example.org"} {
		if got := siteHosts(file, node); got != want {
			t.Errorf("on %s:\n%s", node, got)
		}
	}
}

func TestPodHasOneAddress(t *testing.T) {
	if got := siteHosts("10.1.0.1 N1 licence\n10.1.0.2 n2\n10.1.0.3 n3\n", "n1", "n1", "n2"); got != "10.1.0.1 licence\n10.1.0.3 n3\n" {
		t.Error(got)
	}
}

func TestQualifiedNameOfLoopback(t *testing.T) {
	pod := remote.Host{Name: "n1", IP: netip.MustParseAddr("10.1.0.1")}
	if got := qualifiedNames("127.0.1.1 n3.site n3\n10.2.0.3 n3.ib\n", "n3", pod); got != "10.1.0.1 n1.site\n" {
		t.Error(got)
	}
}

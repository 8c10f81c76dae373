package sandbox

import "testing"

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

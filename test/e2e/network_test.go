package e2e

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/test/sitetest"
	"github.com/lampause/lampause/test/tier"
)

// firewall applies a rule of ip-rule(8) to what a host sends, except for ssh and the daemons.
func (m *machines) firewall(host, rule string) (remove func()) {
	apply := func(verb string) {
		for i, r := range []string{"sport 22", "dport 22", "sport 7946-7949", "dport 7946-7949", rule} {
			m.do("nsenter --target $(cat $dir/%s.pid) --net ip rule %s priority %d %s", host, verb, 10+i, r)
		}
	}
	apply("add")
	return func() { apply("delete") }
}

// wantNetwork runs a job on two hosts. It must get the network, and mpirun must say reason in one line, or nothing of it.
func (m *machines) wantNetwork(network, reason string, flags ...string) {
	m.t.Helper()
	r := m.start(2*time.Minute, mpirunArgs(append(flags, "-n", "2", "-ppn", "1"), []string{"ring", "2"})...)
	r.endsWith(0)
	all := m.jobs()
	said, spec := r.err.String(), m.job(all[len(all)-1].Job).Spec
	if spec.Network != network || spec.InHostNetwork() != (network == job.NetworkHost) ||
		!strings.Contains(said, reason) || strings.Count(said, "--network tap") != min(len(reason), 1) {
		m.t.Errorf("%q: the network is %q, want %q and %q:\n%s", flags, spec.Network, network, reason, said)
	}
}

// A user's jobs get the hosts' network, unless the user asks for the switch or a firewall is in the way.
func TestNetworkChoice(t *testing.T) {
	tier.Site(t)
	m := switchOn(t, ordinaryUser(), 3)
	const rejectTCP = "ipproto tcp prohibit"
	remove := m.firewall("h2", rejectTCP)
	if out, err := m.examine("h1,h2,h3"); err != nil || !strings.Contains(out, "tap, the slower switch: h1 does not reach h2") {
		t.Errorf("lam doctor: %v\n%s", err, out)
	}
	m.must("lam", "boot", "--launcher", m.launcher, "-H", "h1,h2,h3", "--spares", "1")
	m.wantNetwork("tap", "h1 does not reach h2 at TCP")
	m.wantNetwork("tap", "", "--network", "tap")
	m.wantFirewallRefusal("mpirun", "--network", "host", "-n", "2", "-ppn", "1", "ring")
	remove()

	remove = m.firewall("h3", "ipproto tcp sport 1024-5999 blackhole") // drops some connections to the spare
	m.wantNetwork("tap", "h1 does not reach h3 at TCP")
	remove()
	remove = m.firewall("h2", "ipproto tcp to 10.50.0.3 dport 1024-5999 prohibit")
	m.wantNetwork("tap", "h2 does not reach h3 at TCP")
	remove()
	m.firewall("h1", "ipproto udp prohibit") // supervisors carry datagrams over TCP
	m.wantNetwork("host", "", "--launcher", "hydra", "-iface", sitetest.Link, "--files", "seek")
	m.wantNetwork("tap", "", "--no-promote")

	prog := program(200)
	want := m.reference(2, 1, prog)
	r := m.start(2*time.Minute, mpirunArgs([]string{"-n", "2", "-ppn", "1", "--ckpt-interval", "500ms", "--output", "committed"}, prog)...)
	id := m.awaitNewestJob()
	m.awaitEpoch(id, 0)
	m.must("lam", "vacate", id.String())
	got := r.endsWith(job.ExitCheckpoint)
	remove = m.firewall("h2", rejectTCP)
	m.wantFirewallRefusal("lam", "restart", id.String())
	m.must("lam", "drain", "h2", "h3") // so both pods resume on h1
	if got += m.startCommand(3*time.Minute, "lam", "restart", "--no-spare", "share", "--attach", id.String()).endsWith(0); got != want {
		t.Errorf("the restarted job has printed\n%s\nwant\n%s", got, want)
	}
	remove()
	m.must("lam", "halt", "--purge")
}

func (m *machines) wantFirewallRefusal(command string, args ...string) {
	m.t.Helper()
	r := m.startCommand(time.Minute, command, args...)
	if r.endsWith(job.ExitConfig); !strings.Contains(r.err.String(), "have the firewall pass") {
		m.t.Errorf("%s says:\n%s", fmt.Sprint(command, args), r.err.String())
	}
}

// Under another program's seccomp listener no calls can be intercepted, which the switch does without.
func TestNetworkWithoutInterception(t *testing.T) {
	tier.Site(t)
	m := switchOn(t, ordinaryUser(), 2)
	sitetest.Imitate(t, "rules")
	const script = `lam boot --launcher "$0" -H h1,h2; trap 'lam halt --purge' EXIT; mpirun --files seek -n 2 -ppn 1 ring 2`
	r := m.startCommand(2*time.Minute, "/bin/sh", "-ec", script, m.launcher)
	if r.endsWith(0); !strings.Contains(r.err.String(), "as on h1, another program has the seccomp listener") {
		t.Errorf("mpirun says:\n%s", r.err.String())
	}
}

package e2e

import (
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/test/formattest"
	"github.com/lampause/lampause/test/sitetest"
	"github.com/lampause/lampause/test/tier"
)

// kill kills the processes of a host whose command lines match.
func (m *machines) kill(host job.NodeID, pattern string) {
	m.t.Helper()
	m.do(`nsenter --target $(cat $dir/%s.pid) --pid --mount pkill -KILL -f '%s' || true`, host, pattern)
}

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

// admitOnlyClusterPorts has the nodes of a local cluster drop all other packets from each other, without a word.
func admitOnlyClusterPorts(c *cluster) {
	c.t.Helper()
	const rules = `rule add pref 10 iif eth0 sport 7946-7949 lookup local
rule add pref 11 iif eth0 dport 7946-7949 lookup local
rule add pref 12 iif eth0 ipproto tcp blackhole
rule add pref 100 lookup local
rule del pref 0
`
	for _, n := range c.described().Nodes {
		cmd := c.command(20*time.Second, "/usr/bin/nsenter", "-t", strconv.Itoa(n.InitPID), "-U", "--preserve-credentials", "-n", "ip", "-batch", "-")
		cmd.Stdin = strings.NewReader(rules)
		if out, err := cmd.CombinedOutput(); err != nil {
			c.t.Fatalf("%s: %v: %s", n.Node, err, out)
		}
	}
}

// bootBehind boots a local cluster, with a firewall if a variant of a test has that in its name.
func bootBehind(c *cluster, variant string, nodes, spares int) {
	c.t.Helper()
	if c.bootAgain(nodes, spares); strings.Contains(variant, "firewall") {
		admitOnlyClusterPorts(c)
	}
}

// wantPortsOfConnections fails unless the connections of a program on a node have the daemons' port at one end, or none has.
func wantPortsOfConnections(c *cluster, node job.NodeID, program string, ofDaemons bool) {
	c.t.Helper()
	n := c.machine(node)
	all := c.must("/usr/bin/nsenter", "-t", strconv.Itoa(n.InitPID), "-U", "--preserve-credentials", "-n",
		"ss", "-Htnp", "state", "established", "not dst "+n.Addr.String()+" and not dst 127.0.0.0/8")
	ours := slices.DeleteFunc(strings.Split(all, "\n"), func(line string) bool { return !strings.Contains(line, `"`+program) })
	if len(ours) == 0 || slices.ContainsFunc(ours, func(line string) bool { return strings.Contains(line, ":7949") != ofDaemons }) {
		c.t.Errorf("want connections of %s at port 7949: %v\n%s", program, ofDaemons, all)
	}
}

// Behind a firewall a job's connections outlive the daemon through which they were made, and come back after a loss and a
// restart.
func TestFirewall(t *testing.T) {
	tier.Cluster(t)
	t.Parallel()
	for _, program := range []string{"pairs", "pairs.openmpi"} {
		t.Run(program, func(t *testing.T) {
			users := usersHere(t)
			c := prepare(t, users[len(users)-1])
			if program != "pairs" {
				if _, err := exec.LookPath(openMPI("mpicc")); err != nil {
					t.Skip(err)
				}
				c.buildOpenMPI("../../examples/pairs.c")
			}
			bootBehind(c, "firewall", 2, 2)
			want := c.reference(2, 1, []string{"pairs", "-n", "400", "-k", "10", "-m", "400000"})
			r := c.start(5*time.Minute, "-n", "2", "-ppn", "1", "--ckpt-interval", "1h", "--output", "live", program, "-n", "400", "-k", "10", "-m", "400000", "-u", "40000")
			r.awaitText("step 10 ")
			id := c.awaitNewestJob()
			node := c.nodeOf(id, 1)
			wantPortsOfConnections(c, node, "pairs", true)
			daemon := c.machine(node).DaemonPID
			formattest.Must(t, unix.Kill(daemon, unix.SIGKILL))
			c.await(time.Minute, "a new daemon", func() bool { return c.machine(node).DaemonPID != daemon })
			c.checkpointNow(id)
			c.loseOnly(id, 0)
			wantPortsOfConnections(c, node, "pairs", true)
			c.must("lam", "vacate", id.String())
			got := r.endsWith(job.ExitCheckpoint)
			got += c.startCommand(3*time.Minute, "lam", "restart", "--attach", id.String()).endsWith(0)
			if got != want || strings.Contains(r.err.String(), "firewall") {
				t.Errorf("the job has printed\n%s\nwant\n%s\n%s", got, want, r.err.String())
			}
		})
	}
}

// Firewalls that reject, that block only some ports or hosts, or that appear while a job is stored, change nothing.
func TestFirewallsOfHosts(t *testing.T) {
	tier.Site(t)
	m := switchOn(t, ordinaryUser(), 3)
	const rejectTCP = "ipproto tcp prohibit"
	run := func(flags ...string) string {
		t.Helper()
		r := m.start(2*time.Minute, mpirunArgs(append(flags, "-n", "2", "-ppn", "1"), []string{"ring", "2"})...)
		r.endsWith(0)
		return r.err.String()
	}
	remove := m.firewall("h2", rejectTCP)
	m.must("lam", "boot", "--launcher", m.launcher, "-H", "h1,h2,h3", "--spares", "1")
	run()
	if said := run("--network", "tap", "--no-promote"); strings.Count(said, "has no effect") != 1 { // as in a queued script
		t.Errorf("mpirun says:\n%s", said)
	}
	remove()
	remove = m.firewall("h2", "ipproto tcp sport 1024-5999 blackhole")
	run("--launcher", "hydra", "-iface", sitetest.Link, "--files", "seek")
	remove()
	m.firewall("h1", "ipproto udp prohibit") // supervisors carry datagrams over TCP

	prog := program(200)
	want := m.reference(2, 1, prog)
	r := m.start(2*time.Minute, mpirunArgs([]string{"-n", "2", "-ppn", "1", "--ckpt-interval", "500ms", "--output", "committed"}, prog)...)
	id := m.awaitNewestJob()
	m.awaitEpoch(id, 0)
	m.must("lam", "vacate", id.String())
	got := r.endsWith(job.ExitCheckpoint)
	remove = m.firewall("h2", rejectTCP)
	m.must("lam", "drain", "h3")
	if got += m.startCommand(3*time.Minute, "lam", "restart", "--attach", id.String()).endsWith(0); got != want {
		t.Errorf("the restarted job has printed\n%s\nwant\n%s", got, want)
	}
	remove()
	m.must("lam", "halt", "--purge")
}

// Under another program's seccomp listener the calls of a job are intercepted by ptrace.
func TestNetworkUnderAnotherListener(t *testing.T) {
	tier.Site(t)
	m := switchOn(t, ordinaryUser(), 2)
	sitetest.Imitate(t, "rules")
	const script = `lam boot --launcher "$0" -H h1,h2; trap 'lam halt --purge' EXIT; mpirun --files seek -n 2 -ppn 1 ring 2`
	m.startCommand(2*time.Minute, "/bin/sh", "-ec", script, m.launcher).endsWith(0)
}

// Broadcasts and multicasts reach the nodes that the kernel would let them reach, also after both have moved.
func TestBroadcastsAndMulticasts(t *testing.T) {
	tier.Cluster(t)
	t.Parallel()
	script, err := os.ReadFile("testdata/groups.py")
	formattest.Must(t, err)
	users := usersHere(t)
	c := boot(t, users[len(users)-1], 2, 3)
	r := c.start(5*time.Minute, "-n", "2", "-ppn", "1", "--ckpt-interval", "1h", "--launcher", "pmi", "/usr/bin/python3", "-c", string(script), c.dir)
	id, want := c.running(), ""
	for i, gate := range []string{"a", "b", "c"} {
		r.awaitText("at " + gate)
		if c.checkpointNow(id); i < 2 {
			c.loseOnly(id, i)
		}
		formattest.Must(t, os.WriteFile(c.dir+"/"+gate, nil, 0o644))
		const both = "all0 all1 group0 group1 "
		want += "at " + gate + "\n" + both + "local0 remote1 subnet0 subnet1 | " + both + "local1 remote0 subnet0 subnet1\n"
	}
	if out := r.endsWith(0); out != want {
		t.Errorf("the program says\n%s\nwant\n%s%s", out, want, r.err.String())
	}
}

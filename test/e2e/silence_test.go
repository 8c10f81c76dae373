package e2e

import (
	"encoding/json"
	"os"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/boot/local"
	"github.com/lampause/lampause/test/tier"
)

// initPID returns the first process of a node, a child of the cluster's holder; 0 without power.
func (c *cluster) initPID(node job.NodeID) int { return c.machine(node).InitPID }

// described returns what the holder says of the cluster.
func (c *cluster) described() *local.Cluster {
	c.t.Helper()
	var info local.Cluster
	b, err := os.ReadFile(c.dir + "/r/cluster.json")
	if err == nil {
		err = json.Unmarshal(b, &info)
	}
	if err != nil {
		c.t.Fatal(err)
	}
	return &info
}

// machine returns what the holder knows of a node.
func (c *cluster) machine(node job.NodeID) local.Node {
	c.t.Helper()
	n, ok := c.described().Find(node)
	if !ok {
		c.t.Fatalf("no node %s", node)
	}
	return n
}

// firewall makes a node drop what it sends to the port of other nodes' pods, or lets it pass again.
func (c *cluster) firewall(node job.NodeID, closed bool) {
	c.t.Helper()
	what := "del"
	if closed {
		what = "add"
	}
	cmd := c.privileged().command(10*time.Second, "/usr/bin/nsenter", "-t", strconv.Itoa(c.initPID(node)), "-n",
		"ip", "rule", what, "pref", "1", "ipproto", "tcp", "dport", "7949", "blackhole")
	if out, err := cmd.CombinedOutput(); err != nil {
		c.t.Fatalf("%v: %s", err, out)
	}
}

// Daemons that reach each other say nothing of the ranks: a port that is closed between
// the hosts is named, at the start and while a job runs, which then goes on.
func TestClosedPort(t *testing.T) {
	tier.Cluster(t)
	t.Parallel()
	if os.Getuid() != 0 {
		t.Skip("only root can close ports")
	}
	asOneUser(t, func(t *testing.T, u user) {
		c := prepare(t, u)
		c.bootAgain(2, 1)
		c.firewall("n2", true)
		r := c.start(2*time.Minute, mpirunArgs([]string{"-n", "2", "-ppn", "1"}, program(300))...)
		code, _ := r.wait()
		if said := r.err.String(); code != job.ExitNoNodes || !strings.Contains(said, "open TCP port 7949") || !strings.Contains(said, "n1") || !strings.Contains(said, "n2") {
			t.Errorf("exit code %d\n%s", code, said)
		}
		c.firewall("n2", false)

		r = c.start(3*time.Minute, mpirunArgs([]string{"-n", "2", "-ppn", "1", "--ckpt-interval", "500ms"}, program(300))...)
		c.awaitEpoch(2, 0)
		c.firewall("n2", true)
		c.await(time.Minute, "a warning", func() bool { return c.job(2).Protected == "AT_RISK" })
		c.firewall("n2", false)
		code, _ = r.wait()
		if said := r.err.String(); code != 0 || !strings.Contains(said, "open TCP port 7949") || !strings.Contains(said, "reach each other again") || strings.Contains(said, "recover") {
			t.Errorf("exit code %d\n%s", code, said)
		}
	})
}

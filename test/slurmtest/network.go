package slurmtest

import (
	"fmt"
	"os"
	"os/exec"
)

// AddNetwork gives each node of a site a second interface, ib0, with the name NODE-ib. A node loses it with its power.
func (c *Cluster) AddNetwork() {
	c.t.Helper()
	const script = `ip link add ib0 up type veth peer name "$1" netns "$3"
nsenter --net="$3" ip link set "$1" master lan up
ip address add "$2/24" dev ib0
echo "$2 $1" >>"$4"`
	if os.Getuid() != 0 {
		c.t.Skip("only root can add a network")
	}
	for i, node := range c.Nodes {
		net, address := fmt.Sprintf("--net=/proc/%d/ns/net", c.machines[node].pid), fmt.Sprintf("10.61.0.%d", i+1)
		c.output(exec.CommandContext(c.t.Context(), "nsenter", net, "sh", "-ec", script, "-", node+"-ib", address, c.lan(), c.top+"/etc/hosts"))
	}
}

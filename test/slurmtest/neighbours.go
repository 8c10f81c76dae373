package slurmtest

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"time"
)

// On prepares a command that runs on a site's node as root, outside of all jobs.
func (c *Cluster) On(node string, line ...string) *exec.Cmd {
	enter := []string{"--target", strconv.Itoa(c.machines[node].pid), "--net", "--mount", "--uts", "--ipc", "--pid"}
	return exec.CommandContext(c.t.Context(), "nsenter", append(enter, line...)...)
}

// DropPackets cuts the cable of a site's node for a share of some time, in short spells unless that share is 1.
func (c *Cluster) DropPackets(node string, share float64, lasts time.Duration) {
	c.t.Helper()
	ip := exec.CommandContext(c.t.Context(), "nsenter", "--net="+c.lan(), "ip", "-batch", "-")
	in, err := ip.StdinPipe()
	if err == nil {
		err = ip.Start()
	}
	if err != nil {
		c.t.Fatal(err)
	}
	for end, plugged := time.Now().Add(lasts), true; !plugged || time.Now().Before(end); time.Sleep(20 * time.Millisecond) {
		if cut := time.Now().Before(end) && rand.Float64() < share; cut == plugged { //nolint:gosec // no secret
			plugged = !cut
			_, _ = fmt.Fprintf(in, "link set %s %s\n", node, map[bool]string{true: "master lan", false: "nomaster"}[plugged]) // Wait tells
		}
	}
	_ = in.Close()
	if err := ip.Wait(); err != nil {
		c.t.Fatal(err)
	}
}

// FillTmp leaves no room in /tmp of a site's node until free is called.
func (c *Cluster) FillTmp(node string) (free func()) {
	c.t.Helper()
	c.output(c.On(node, "sh", "-c", `mount -o remount,size=$(($(df -k --output=used /tmp | tail -n 1) + 4096))k /tmp && ! cat /dev/zero >/tmp/filler 2>&-`))
	return func() { c.output(c.On(node, "sh", "-c", "rm /tmp/filler && mount -o remount,size=4g /tmp")) }
}

// FillMemory has a neighbour on a site's node take all memory, until the kernel kills a process. Meanwhile the node has
// little more than it uses.
func (c *Cluster) FillMemory(node string) {
	c.t.Helper()
	group := filepath.Join("/sys/fs/cgroup/memory", c.groups(node))
	limit := func(bytes string) {
		if err := os.WriteFile(group+"/memory.limit_in_bytes", []byte(bytes), 0o644); err != nil {
			c.t.Fatal(err)
		}
	}
	text, err := os.ReadFile(group + "/memory.usage_in_bytes")
	used, bad := strconv.Atoi(strings.TrimSpace(string(text)))
	if err != nil || bad != nil {
		c.t.Fatal(err, bad)
	}
	limit(strconv.Itoa(used + 1<<30))
	defer limit("-1")
	if exec.CommandContext(c.t.Context(), "sh", "-c", `echo 0 >"$0/cgroup.procs" && head -c 4G /dev/zero | tail >/dev/null`, group).Run() == nil {
		c.t.Error("the neighbour was not killed")
	}
}

// TakePorts has a neighbour on a site's node listen on every fourth TCP port of a range, until the test ends.
func (c *Cluster) TakePorts(node string, first, last int) {
	c.t.Helper()
	const listen = `use IO::Socket; $| = 1; @all = map { IO::Socket::INET->new(LocalPort => $_, Listen => 1) or die $! } @ARGV; print "\n"; <STDIN>`
	line := []string{"perl", "-e", listen}
	for port := first; port <= last; port += 4 {
		line = append(line, strconv.Itoa(port))
	}
	cmd := c.On(node, line...)
	in, err1 := cmd.StdinPipe()
	out, err2 := cmd.StdoutPipe()
	if err := errors.Join(err1, err2, cmd.Start()); err != nil {
		c.t.Fatal(err)
	}
	c.t.Cleanup(func() { _, _ = in.Close(), cmd.Wait() })
	if _, err := out.Read(make([]byte, 1)); err != nil {
		c.t.Fatal(err)
	}
}

// KillOn kills the processes of User on a node, as an epilog may. Slurm goes on thinking that the node is well.
func (c *Cluster) KillOn(node string) {
	c.t.Helper()
	c.output(c.On(node, "pkill", "-KILL", "-U", c.User.Uid))
}

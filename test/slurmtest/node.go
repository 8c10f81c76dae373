package slurmtest

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"slices"
	"strings"
	"sync"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/test/sitetest"
)

// machine is a set of namespaces with one daemon and all that it started.
type machine struct {
	args []string
	pid  int
	on   bool
	off  func() error // returns when no process is left
}

// bringUp makes the inside of a machine: $1 is its name, $2 what is shared, the
// rest a command. The shell stays as the init that reaps orphans. With $ADDR, the
// machine has a network of its own: descriptor 3 is the network where its cable ends,
// which is that of the first machine.
const bringUp = `set -e
hostname "$1"
link=` + sitetest.Link + `
if [ "$ADDR" ]; then
	ip link set lo up
	if [ ! -e /proc/self/fd/3 ]; then
		ip link add lan type bridge
		ip link set lan up
		exec 3</proc/self/ns/net
	fi
	ip link add $link type veth peer name "$1" netns /proc/self/fd/3
	nsenter --net=/proc/self/fd/3 ip link set "$1" master lan up
	ip address add "$ADDR/24" dev $link
	ip link set $link up
	exec 3<&-
	mknod -m 666 "$2/etc/tun" c 10 200 2>/dev/null || true
	mount --bind "$2/etc/tun" /dev/net/tun
	unset ADDR
fi
[ "$1" = ` + hub + ` ] || mount -t proc proc /proc # Command joins the hub's mounts, not its pids
[ ! -e "$2/etc/bin" ] || mount --bind "$2/etc/bin/slurmstepd" /usr/sbin/slurmstepd # slurmd knows no other path
mount --bind "$2/etc/hosts" /etc/hosts
mount -t tmpfs tmpfs /dev/shm
exec 9<"$2"
mount -t tmpfs tmpfs /tmp
mkdir -p "$2"
mount --no-canonicalize --bind /proc/self/fd/9 "$2"
exec 9<&-
[ ! -d "$2/etc/disks/$1" ] || mount --bind "$2/etc/disks/$1" "$2/etc/disks"
cd "$2"
shift 2
"$@"
sleep infinity
exit`

// LocalDisk is a directory that each node has for itself. Unlike its /tmp, it is not in memory.
func (c *Cluster) LocalDisk() string { return c.top + "/etc/disks" }

// Inits returns the first process of each node.
func (c *Cluster) Inits() (pids []int) {
	for _, name := range c.Nodes {
		pids = append(pids, c.machines[name].pid)
	}
	return pids
}

// boot starts a machine whose only daemon is the command args.
func (c *Cluster) boot(name string, args ...string) {
	c.t.Helper()
	log, err := os.OpenFile(c.top+"/etc/"+name+".log", os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o644)
	if err != nil {
		c.t.Fatal(err)
	}
	defer log.Close()
	if c.root {
		if err := log.Chown(c.uid, c.gid); err != nil {
			c.t.Fatal(err)
		}
	}
	// Not the test's context: it ends before the clean-up, which is to wait.
	ctx, cancel := context.WithCancel(context.WithoutCancel(c.t.Context()))
	rights := c.Site.AsUser()
	if c.grouped(name) {
		rights = nil
	}
	line := slices.Concat([]string{"/bin/sh", "-c", bringUp, "sh", name, c.top, c.Site.HostScript()}, rights, args)
	if c.grouped(name) {
		line = append([]string{"/bin/sh", "-c", ownGroups, "sh", c.groups(name), strings.Join(controllers(), " ")}, line...)
	}
	line = append(sitetest.Under(), line...)
	cmd := exec.CommandContext(ctx, line[0], line[1:]...)
	cmd.Env, cmd.Stdout, cmd.Stderr, cmd.SysProcAttr = c.env(), log, log, c.namespaces()
	if c.site {
		cmd.Env = append(cmd.Env, "ADDR="+c.addr(name))
		cmd.SysProcAttr.Cloneflags |= unix.CLONE_NEWNET
		if name != hub {
			lan, err := os.Open(c.lan())
			if err != nil {
				c.t.Fatal(err)
			}
			defer lan.Close()
			cmd.ExtraFiles = []*os.File{lan}
		}
	}
	started, done := make(chan error, 1), make(chan struct{})
	go func() {
		defer close(done)
		runtime.LockOSThread() // Pdeathsig is tied to the thread
		defer runtime.UnlockOSThread()
		err := cmd.Start()
		started <- err
		if err == nil {
			_ = cmd.Wait() // killed, or its log says why
		}
	}()
	m := c.machines[name]
	if m == nil {
		m = &machine{}
		c.machines[name] = m
	}
	m.args, m.off = args, func() error {
		cancel()
		<-done
		return c.removeGroups(name)
	}
	if err := <-started; errors.Is(err, unix.EPERM) || errors.Is(err, unix.ENOSPC) {
		c.t.Skipf("no right to make namespaces: %v", err)
	} else if err != nil {
		c.t.Fatal(err)
	}
	m.pid, m.on = cmd.Process.Pid, true
}

// lan is the file of the network namespace that connects the machines that have their own network.
func (c *Cluster) lan() string { return fmt.Sprintf("/proc/%d/ns/net", c.machines[hub].pid) }

// namespaces are those of a machine. When its init ends, all other processes in them end.
func (c *Cluster) namespaces() *syscall.SysProcAttr {
	a := &syscall.SysProcAttr{
		Cloneflags:   unix.CLONE_NEWPID | unix.CLONE_NEWIPC | unix.CLONE_NEWUTS,
		Unshareflags: unix.CLONE_NEWNS, // Go makes the mounts private
		Setsid:       true,
		Pdeathsig:    unix.SIGKILL,
	}
	if !c.root {
		a.Cloneflags |= unix.CLONE_NEWUSER
		a.UidMappings = []syscall.SysProcIDMap{{ContainerID: c.uid, HostID: c.uid, Size: 1}}
		a.GidMappings = []syscall.SysProcIDMap{{ContainerID: os.Getgid(), HostID: os.Getgid(), Size: 1}}
		a.AmbientCaps = []uintptr{unix.CAP_SYS_ADMIN}
	}
	return a
}

// PowerOff ends a node at once, with everything that runs on it, and tells Slurm,
// which would take half a minute to notice. Its jobs are requeued.
func (c *Cluster) PowerOff(node string) {
	c.t.Helper()
	c.crash(node)
	for _, state := range []string{"DRAIN", "DOWN"} { // an answer still under way would end DOWN alone
		c.output(c.Command("scontrol", "update", "NodeName="+node, "State="+state, "Reason=off"))
	}
}

// Reset ends a node at once, and boots it before Slurm has missed it. It stays in its jobs.
func (c *Cluster) Reset(node string) {
	c.t.Helper()
	c.crash(node)
	c.boot(node, c.machines[node].args...)
}

func (c *Cluster) crash(node string) {
	c.t.Helper()
	if c.site { // else its kernel would close its connections to the others
		c.output(exec.CommandContext(c.t.Context(), "nsenter", "--net="+c.lan(), "ip", "link", "delete", node))
	}
	c.machines[node].on = false
	if err := c.machines[node].off(); err != nil {
		c.t.Error(err)
	}
}

// Firewall makes a node of a site leave TCP connections unanswered, at ports that neither Slurm nor a job's daemons have.
func (c *Cluster) Firewall(node string) (remove func()) {
	apply := func(verb string) {
		c.output(exec.CommandContext(c.t.Context(), "nsenter", "--net", "--target", fmt.Sprint(c.machines[node].pid),
			"ip", "rule", verb, "ipproto", "tcp", "sport", "1024-5999", "blackhole"))
	}
	apply("add")
	return sync.OnceFunc(func() { apply("delete") })
}

// PowerOn boots a node that was switched off and waits until Slurm uses it.
func (c *Cluster) PowerOn(node string) {
	c.t.Helper()
	c.output(c.Command("scontrol", "update", "NodeName="+node, "State=UNDRAIN"))
	c.boot(node, c.machines[node].args...)
	c.awaitIdle(node)
}

// awaitIdle waits until jobs can start on the node.
func (c *Cluster) awaitIdle(node string) {
	c.t.Helper()
	c.await(idleLimit, func() error {
		out, err := c.Command("scontrol", "show", "node", "-o", node).CombinedOutput()
		if err != nil || fields(string(out))["State"] != "IDLE" {
			return fmt.Errorf("node %s is not idle: %s", node, out)
		}
		return nil
	})
}

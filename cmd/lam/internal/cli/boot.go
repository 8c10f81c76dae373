package cli

import (
	"context"
	"net/netip"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/lampause/lampause/cli/cmdline"
	"github.com/lampause/lampause/internal/base/usertext"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/boot/hosts"
	"github.com/lampause/lampause/lamd/boot/local"
)

const bootLong = `Start a cluster, and return when all nodes are alive. It runs until "lam halt". A job
survives the loss of a node only in a cluster of three or more, spares included.

Hosts:
Run lam boot and mpirun on one of the hosts. Each must accept ssh without a password,
and have your user id, program, MPI and working directory. It also needs this version
of lampause at the same path, unless you give --ship. All hosts and the network are
checked first; if a check fails, nothing is left on any host. A host can be in one
booted cluster at a time, and a cluster that root boots serves all users.

Firewalls must pass ports 7946 (TCP and UDP), and 7947 to 7949 (TCP); jobs need no
others. Where logind kills processes at logout, first run "loginctl enable-linger"
on each host.

This machine:
--local starts up to 64 nodes, n1, n2 and so on, with the spares last. Each is a set
of namespaces with its own address and lamd. Clusters with different LAM_RUNTIME_DIR
run side by side.

Health checks:
--health runs on every node, with your rights and the node's name in $LAM_NODE. If it
ends with an error or takes too long, the node is drained, and the first line of its
output is the reason. Three passes in a row take the node back. No node is drained for
a check that cannot be run, or that fails on more than half of the nodes.`

// bootCommand is lam boot, with its flags.
type bootCommand struct {
	app                            *App
	nodes, spares, slots, mtu      int
	subnet, daemon, fence, metrics string
	wait, orphan                   time.Duration
	on                             hostFlags
	health                         healthFlags
}

func newBoot(a *App) *cobra.Command {
	b := &bootCommand{app: a}
	cmd := &cobra.Command{
		Use:     "boot {--hostfile FILE | -H HOST,... | --local N} [--spares S]",
		Short:   "Start a cluster",
		Long:    bootLong,
		Example: "  lam boot -H h1,h2,h3,h4 --spares 1\n  lam boot --local 4 --spares 1",
		Args:    cmdline.Exactly(),
		RunE:    b.run,
	}
	f := cmd.Flags()
	f.IntVar(&b.nodes, "local", 0, "number of compute nodes to start on this machine")
	f.IntVar(&b.spares, "spares", 0, "number of spare nodes: the last hosts, or extra nodes with --local")
	f.IntVar(&b.slots, "slots", 0, "ranks that fit on a node (default: the number of cores)")
	b.on.add(f)
	b.health.add(f)
	f.Var(usertext.DurationFlag(&b.wait, local.DefaultWait), "wait", "how long to wait for all nodes to be alive")
	f.StringVar(&b.subnet, "subnet", "", "network of the nodes with --local, a /16 (default "+local.DefaultSubnet().String()+")")
	cmdline.IgnoreNetworkFlags(f, "network", "pod-range")
	f.IntVar(&b.mtu, "mtu", 0, "MTU with --local, in bytes (default 65520)")
	f.StringVar(&b.fence, "fence-with", "", "`COMMAND` that speeds up recovery by fencing: the leader appends a dead host's name, and exit status 0 means that it is off")
	f.Var(usertext.DurationFlag(&b.orphan, 0), "orphan", "how long ranks stay paused on a host that has lost the cluster, before they end (default 10m)")
	f.StringVar(&b.metrics, "metrics", "", "serve Prometheus metrics on each host at `[IP:]PORT`, without authentication; the default IP is loopback")
	f.StringVar(&b.daemon, "daemon", "", "command to run on the nodes instead of lamd run")
	_ = f.MarkHidden("daemon")
	return cmd
}

func (b *bootCommand) run(cmd *cobra.Command, _ []string) error {
	check, err := b.health.daemonArgs(cmd.Flags())
	if err != nil {
		return err
	}
	here, others := cmd.Flags().Changed("local"), b.on.given()
	switch {
	case here && others:
		return cmdline.Usage("--local is a cluster on this machine, --hostfile and -H name others: choose one")
	case others:
		o, err := b.on.options(&b.app.Invocation)
		if err != nil {
			return err
		}
		o.Spares, o.Slots, o.Wait, o.Daemon = b.spares, b.slots, b.wait, strings.Fields(b.daemon)
		o.Daemon = append(o.Daemon, check...)
		return b.bootHosts(cmd, o)
	case b.fence != "" || b.orphan != 0 || b.metrics != "":
		return cmdline.Usage("--fence-with, --orphan and --metrics are for hosts, which --hostfile FILE or -H HOST,... names")
	case !here:
		return cmdline.Usage("which nodes? --hostfile FILE or -H HOST,... names hosts, --local N starts N nodes on this machine")
	}
	o := local.Options{Nodes: b.nodes, Spares: b.spares, Slots: b.slots, MTU: b.mtu, Wait: b.wait, More: check}
	if b.subnet != "" {
		p, err := netip.ParsePrefix(b.subnet)
		if err != nil {
			return cmdline.Usage("--subnet %q: not a network like 10.77.0.0/16", b.subnet)
		}
		o.Subnet = p
	}
	if b.daemon != "" {
		o.Daemon = strings.Fields(b.daemon)
	}
	return b.bootLocal(cmd, o)
}

func (b *bootCommand) bootLocal(cmd *cobra.Command, o local.Options) error {
	d, err := b.app.Dirs()
	if err != nil {
		return err
	}
	o.Dirs = d.Local(b.app.Env)
	if o.Lamd, err = b.app.Lamd(); err != nil {
		return err
	}
	booted, err := local.Boot(cmd.Context(), o)
	if err != nil {
		return err
	}
	if booted.Note != "" {
		b.app.Note("%s", booted.Note)
	}
	return b.app.printer().showNodes(booted.Nodes)
}

const haltLong = `End the cluster in LAM_RUNTIME_DIR with all its jobs, and remove its runtime files,
even if it has died. Checkpoints of unfinished jobs are kept for "lam restart".

A cluster of hosts can be halted from any of them. Hosts that could not be reached
are listed. -H and --hostfile halt hosts through ssh, from any machine, whether or
not their daemons are alive.`

// haltCommand is lam halt, with its flags.
type haltCommand struct {
	app   *App
	purge bool
	on    hostFlags
}

func newHalt(a *App) *cobra.Command {
	h := &haltCommand{app: a}
	cmd := &cobra.Command{
		Use:   "halt",
		Short: "End the cluster and everything that runs on it",
		Long:  haltLong,
		Args:  cmdline.Exactly(),
		RunE:  h.run,
	}
	cmd.Flags().BoolVar(&h.purge, "purge", false, "also remove the jobs' checkpoints, and the file journals that nothing else needs")
	h.on.add(cmd.Flags())
	return cmd
}

func (h *haltCommand) run(cmd *cobra.Command, _ []string) error {
	if h.on.given() {
		o, err := h.on.options(&h.app.Invocation)
		if err != nil {
			return err
		}
		return hosts.HaltAll(cmd.Context(), o, h.purge)
	}
	d, err := h.app.Dirs()
	if err != nil {
		return err
	}
	if h.app.release(cmd.Context()) && !h.purge {
		h.sweep(cmd.Context())
	}
	if c, err := local.Read(d); err == nil && len(c.Hosts) > 0 {
		return h.haltHosts(cmd, c)
	}
	done, err := local.Halt(cmd.Context(), d.Local(h.app.Env), h.purge)
	if err != nil {
		return err
	}
	if done.KeptState != "" {
		h.app.Note("images of jobs are kept in %s (lam halt --purge removes them)", done.KeptState)
	}
	return nil
}

const failLong = `Simulate a power failure: the node's link goes down, then all its processes are killed.
The other nodes detect the loss themselves. "lam revive" boots the node again.`

func newFail(a *App) *cobra.Command {
	return &cobra.Command{
		Use:   "fail NODE",
		Short: "Power off a node of a local cluster",
		Long:  failLong,
		Args:  cmdline.Exactly("NODE"),
		RunE: func(cmd *cobra.Command, args []string) error {
			d, err := a.Dirs()
			if err != nil {
				return err
			}
			_, err = local.Fail(cmd.Context(), d, job.NodeID(args[0]))
			return err
		},
	}
}

func newRevive(a *App) *cobra.Command {
	var wait time.Duration
	cmd := &cobra.Command{
		Use:   "revive NODE",
		Short: "Boot a node that has failed",
		Long: `Boot a node of a local cluster that is down. It comes back with the next boot
number and nothing but its state directory. Returns when all nodes with power
list each other as alive.`,
		Args: cmdline.Exactly("NODE"),
		RunE: func(cmd *cobra.Command, args []string) error {
			d, err := a.Dirs()
			if err != nil {
				return err
			}
			c, err := local.Revive(cmd.Context(), d, job.NodeID(args[0]))
			if err != nil {
				return err
			}
			_, err = local.AwaitNodes(cmd.Context(), c, wait)
			return err
		},
	}
	cmd.Flags().Var(usertext.DurationFlag(&wait, local.DefaultWait), "wait", "how long to wait for the node to be alive")
	return cmd
}

// release lets other clusters restart, without delay, the jobs that this cluster has stored for them. If the
// release fails, they find out by themselves after a minute. It reports whether it succeeded.
func (a *App) release(ctx context.Context) bool {
	c, err := a.Client()
	if err != nil {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	return c.Release(ctx) == nil
}

// sweep has the images of finished jobs deleted before a halt.
func (h *haltCommand) sweep(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, 15*time.Second)
	defer cancel()
	if c, err := h.app.Client(); err == nil {
		_ = c.Sweep(ctx) // the halt reports the images that are left
	}
}

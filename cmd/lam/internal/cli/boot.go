package cli

import (
	"context"
	"net/netip"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/hosts"
	"github.com/lampause/lampause/lamd/local"
)

func newBoot(a *App) *cobra.Command {
	var nodes, spares, slots, mtu int
	var subnet, daemon, network, fence, metrics, pods string
	var wait, orphan time.Duration
	var on hostFlags
	cmd := &cobra.Command{
		Use:   "boot {--hostfile FILE | -H HOST,... | --local N} [--spares S]",
		Short: "Start a cluster",
		Long: `Start a cluster, and return when all nodes are alive. It lives until "lam halt".

With --hostfile or -H its nodes are these hosts, which are reached by ssh, or by the
command that --launcher names. lampause has to be there, at the same place, or --ship
copies it. A line of the file is a host as mpirun takes it: "h1", "h2 slots=8",
"n[01-16]:4", and "h3 spare" for one that runs no ranks until another is lost. The
hosts are looked at first, and the network between them is tried; when something is
missing, nothing is left on any of them.

With --local the nodes are on this machine: each a set of namespaces with an
address of its own and a real lamd. That needs no privilege where the kernel allows
user namespaces; lam doctor tells. Clusters with different LAM_RUNTIME_DIR can run
side by side. Images are kept in LAM_STATE_DIR; unless it is set, each runtime
directory gets a state directory of its own.`,
		Example: "  lam boot -H h1,h2,h3,h4 --spares 1\n  lam boot --local 4 --spares 1",
		Args:    exactly(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			podRange, err := a.podRange(pods)
			if err != nil {
				return err
			}
			here, others := cmd.Flags().Changed("local"), on.given()
			switch {
			case here && others:
				return usage("--local is a cluster on this machine, --hostfile and -H name others: choose one")
			case others:
				o, err := a.hostOptions(on)
				if err != nil {
					return err
				}
				o.Spares, o.Slots, o.Wait, o.Daemon = spares, slots, wait, strings.Fields(daemon)
				o.Network, o.Daemon = network, append(o.Daemon, podRangeArgs(podRange)...)
				return a.bootHosts(cmd, o, metrics)
			case fence != "" || orphan != 0 || metrics != "":
				return usage("--fence-with, --orphan and --metrics are for hosts, which --hostfile FILE or -H HOST,... names")
			case !here:
				return usage("which nodes? --hostfile FILE or -H HOST,... names hosts, --local N starts N nodes on this machine")
			}
			o := local.Options{Nodes: nodes, Spares: spares, Slots: slots, MTU: mtu, Network: network, Wait: wait, PodRange: podRange}
			if subnet != "" {
				p, err := netip.ParsePrefix(subnet)
				if err != nil {
					return usage("--subnet %q: not a network like 10.77.0.0/16", subnet)
				}
				o.Subnet = p
			}
			if daemon != "" {
				o.Daemon = strings.Fields(daemon)
			}
			return a.bootLocal(cmd, o)
		},
	}
	f := cmd.Flags()
	f.IntVar(&nodes, "local", 0, "number of compute nodes to start on this machine")
	f.IntVar(&spares, "spares", 0, "number of spare nodes: in addition to those of --local, the last ones of other hosts")
	f.IntVar(&slots, "slots", 0, "ranks that fit on a node (default: the number of cores)")
	on.add(f)
	f.DurationVar(&wait, "wait", local.DefaultWait, "how long to wait for all nodes to be alive")
	f.StringVar(&subnet, "subnet", "", "network of the nodes with --local, a /16 (default "+local.DefaultSubnet().String()+")")
	f.StringVar(&pods, "pod-range", "", "addresses for pods, a /16 for each job; ranks cannot reach servers in there (default "+job.DefaultPodRange+")")
	f.StringVar(&network, "network", "", "how pods of different nodes are linked: between hosts vxlan (default for root; UDP port 7949) or tap (default for others; TCP port 7949); macvlan (default with --local)")
	f.IntVar(&mtu, "mtu", 0, "MTU of the links, in bytes (default 65520)")
	f.StringVar(&fence, "fence-with", "", "command on the hosts that gets the name of a dead one as its last argument, and ends with 0 once that is certainly off, as by IPMI: ranks come back sooner")
	f.DurationVar(&orphan, "orphan", 0, "how long ranks stand still on a host that has lost the cluster, before they end (default 10m)")
	f.StringVar(&metrics, "metrics", "", "where a Prometheus server gets the metrics of each host: PORT on its loopback, or IP:PORT, as 0.0.0.0:7945, for everybody who reaches that")
	f.StringVar(&daemon, "daemon", "", "command to run on the nodes instead of lamd run")
	_ = f.MarkHidden("daemon")
	return cmd
}

func (a *App) bootLocal(cmd *cobra.Command, o local.Options) error {
	d, err := a.Dirs()
	if err != nil {
		return err
	}
	o.Dirs = d.Local(a.Env)
	if o.Lamd, err = a.lamd(); err != nil {
		return err
	}
	b, err := local.Boot(cmd.Context(), o)
	if err != nil {
		return err
	}
	if b.Note != "" {
		a.note("%s", b.Note)
	}
	return a.showNodes(b.Nodes)
}

func newHalt(a *App) *cobra.Command {
	var purge bool
	var on hostFlags
	cmd := &cobra.Command{
		Use:   "halt",
		Short: "End the cluster and everything that runs on it",
		Long: `End the cluster in LAM_RUNTIME_DIR, with all jobs, and remove its runtime files; also
those of a cluster that died. A cluster of hosts can be ended from any of them: its
daemons tell each other. With --hostfile or -H it is ended through ssh, wherever one
is and whatever state it is in. Images of jobs are kept unless --purge is given.`,
		Args: exactly(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			if on.given() {
				o, err := a.hostOptions(on)
				if err != nil {
					return err
				}
				return hosts.HaltAll(cmd.Context(), o, purge)
			}
			d, err := a.Dirs()
			if err != nil {
				return err
			}
			a.release(cmd.Context())
			if c, err := local.Read(d); err == nil && len(c.Hosts) > 0 {
				return a.haltHosts(cmd, c, purge)
			}
			h, err := local.Halt(cmd.Context(), d.Local(a.Env), purge)
			if err != nil {
				return err
			}
			if h.KeptState != "" {
				a.note("images of jobs are kept in %s (lam halt --purge removes them)", h.KeptState)
			}
			return nil
		},
	}
	cmd.Flags().BoolVar(&purge, "purge", false, "remove the images of jobs, too")
	on.add(cmd.Flags())
	return cmd
}

func newFail(a *App) *cobra.Command {
	return &cobra.Command{
		Use:   "fail NODE",
		Short: "Take the power of a local cluster's node away",
		Long: `Take the power of a node away: its link goes down first, then every process on
it is killed. Returns when they are dead. "lam revive NODE" boots it again.`,
		Args: exactly("NODE"),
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
		Args: exactly("NODE"),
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
	cmd.Flags().DurationVar(&wait, "wait", local.DefaultWait, "how long to wait for the node to be alive")
	return cmd
}

// release lets other clusters restart, without delay, the jobs that this cluster has stored for them. If the
// release fails, they find out by themselves after a minute.
func (a *App) release(ctx context.Context) {
	c, err := a.Client()
	if err != nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	_ = c.Release(ctx)
}

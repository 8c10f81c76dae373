package lamd

import (
	"context"
	"fmt"
	"math"
	"math/rand/v2"
	"net/netip"
	"path/filepath"
	"runtime"
	"time"

	"github.com/rs/zerolog"

	"github.com/lampause/lampause/internal/api/trust"
	"github.com/lampause/lampause/internal/kernel/netnames"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/internal/governor"
	"github.com/lampause/lampause/lamd/node"
	"github.com/lampause/lampause/lamd/node/health"
	"github.com/lampause/lampause/lamd/peer/nodeapi"
	"github.com/lampause/lampause/lamd/peer/podconn"
	"github.com/lampause/lampause/membership"
	"github.com/lampause/lampause/scheduler"
	"github.com/lampause/lampause/scheduler/conduct"
)

// Config is what a daemon is started with. It is read-only after New.
type Config struct {
	Node    job.NodeID
	Addr    netip.Addr
	Boot    job.Boot // rises when the node really started anew
	Session uint64   // rises at every start of the daemon
	Spare   bool     // role wanted: spare instead of compute
	Slots   int      // ranks that fit, 0 = number of cores

	local bool // the nodes share one machine

	// Port is the first of the four ports that daemons have on their addresses, the same on
	// all nodes; 0 = membership.DefaultPort.
	Port int

	TCP job.Speed // speed between the hosts, for display

	// Fence is a command that the leader runs with the name of a node that was declared dead. It exits with 0
	// when the node is certainly off; the leader then does not wait for the node's leases.
	Fence []string

	Orphan time.Duration // how long pods wait for a cluster that is out of reach; 0 = lease.Orphan

	health health.Check // of this node

	keepSuperseded bool
	commonDir      string // on a shared file system: it has the images of all nodes, in place of their StateDir
	polled         job.PolledLimit
	await          conduct.Await
	hangGrace      time.Duration // how long another daemon may be stopped before its node counts as dead; 0 = the defaults

	// Peers are the nodes of the cluster as known at boot, this one included.
	// They are where gossip starts, and the first three or five of them are
	// the first raft voters, unless Join is set.
	Peers []Peer
	Join  bool               // the cluster was there before this node
	since scheduler.Position // an entry of the cluster's log that this node still lacks, if it came without a log

	unsettled *node.Unsettled // one for all lives of the node

	// Identity authenticates this node to the others.
	Identity *trust.Identity

	Metrics netip.AddrPort // address for Prometheus, open to anyone who can reach it; none by default

	RuntimeDir string // sockets, pods: RUNTIME/NODE
	StateDir   string // raft log, images: STATE/NODE
	TmpDir     string // $TMPDIR of jobs are in there; "" = RuntimeDir/tmp
	Exe        string // binary that supervisors are started from, default /proc/self/exe

	governor *governor.Governor // nil unless the daemon has the process to itself
}

// Peer is a node known at boot.
type Peer struct {
	Node job.NodeID
	Addr netip.Addr
}

// Validate reports the first thing wrong with c.
//
// Expected errors: one that names the field.
func (c *Config) Validate() error {
	switch {
	case !job.ValidNode(c.Node):
		return fmt.Errorf("node name %q: want 1 to %d letters, digits, '.', '-' or '_'", c.Node, job.MaxNameLen)
	case !c.Addr.IsValid():
		return fmt.Errorf("node %s: no address given", c.Node)
	case c.Boot < 1:
		return fmt.Errorf("node %s: boot %d: must be at least 1", c.Node, c.Boot)
	case !filepath.IsAbs(c.RuntimeDir):
		return fmt.Errorf("runtime directory %q: not an absolute path", c.RuntimeDir)
	case !filepath.IsAbs(c.StateDir):
		return fmt.Errorf("state directory %q: not an absolute path", c.StateDir)
	case c.hangGrace < 0:
		return fmt.Errorf("hang grace %v: negative", c.hangGrace)
	case c.health.Validate() != nil:
		return c.health.Validate()
	case c.Orphan < 0:
		return fmt.Errorf("orphan %v: negative", c.Orphan)
	case c.Slots < 0:
		return fmt.Errorf("slots %d: negative", c.Slots)
	case c.Port < 0 || c.port(podconn.Port) > math.MaxUint16:
		return fmt.Errorf("port %d: want the first of four", c.Port)
	case c.Metrics != netip.AddrPort{} && c.Metrics.Port() == 0:
		return fmt.Errorf("metrics at %v: no port", c.Metrics)
	case c.Metrics.IsValid() && nodeapi.PortUse(int(c.Metrics.Port())-c.port(0)) != "": // only one of the two listeners could bind
		return fmt.Errorf("metrics at %v: the daemon has port %d for %s", c.Metrics, c.Metrics.Port(), nodeapi.PortUse(int(c.Metrics.Port())-c.port(0)))
	}
	if i := c.Identity; i != nil && (i.Node != c.Node || i.Addr != c.Addr.Unmap()) {
		return fmt.Errorf("node %s at %v: the identity is that of %s at %v", c.Node, c.Addr, i.Node, i.Addr)
	}
	self := false
	for _, p := range c.Peers {
		if !job.ValidNode(p.Node) || !p.Addr.IsValid() {
			return fmt.Errorf("peer %q=%v: not NODE=ADDRESS", p.Node, p.Addr)
		}
		self = self || p.Node == c.Node
	}
	if !self {
		return fmt.Errorf("node %s: not among its own peers", c.Node)
	}
	return nil
}

// port returns the port that daemons use in place of the given default port.
func (c *Config) port(usual int) int {
	if c.Port == 0 {
		return usual
	}
	return usual + c.Port - membership.DefaultPort
}

func (c *Config) raftDir() string { return filepath.Join(c.StateDir, "raft") }

// joinOf describes the node for the log: machine is what it offers to programs, last
// the newest job of which it has images.
func joinOf(c Config, machine *job.Machine, last job.ID) scheduler.Join {
	role := scheduler.Compute
	if c.Spare {
		role = scheduler.Spare
	}
	return scheduler.Join{
		Node: c.Node, Addr: c.Addr.String(), Boot: c.Boot, Session: c.Session, Role: role, Slots: c.Slots,
		Machine: machine, LastJob: last, Network: job.NetworkHost, Builds: rand.Uint64N(1 << 40),
		Fresh: c.since != scheduler.Position{}, Unsettled: c.unsettled.List(),
		Addresses: &job.NodeAddresses{Interfaces: netnames.Interfaces(), Services: netnames.Services()},
	}
}

// gossipOf returns the configuration of the node's membership.
func gossipOf(c Config, rest func(context.Context) bool, log zerolog.Logger) membership.Config {
	role := membership.RoleCompute
	if c.Spare {
		role = membership.RoleSpare
	}
	m := membership.Config{
		Node: c.Node, Boot: c.Boot, Session: c.Session, Role: role, Slots: c.Slots,
		Addr: c.Addr, Port: c.port(membership.DefaultPort), HTTPPort: c.port(nodeapi.Port),
		Seeds: func() []string {
			var out []string
			for _, p := range c.Peers {
				out = append(out, p.Addr.String())
			}
			return out
		},
		Rest: rest, Log: log, Tuning: membership.Tuning{HangGrace: c.hangGrace},
	}
	if c.crowded() {
		// Members that wait for a core would accuse each other, which takes more of the cores. The leader still
		// finds a lost node with pods at once, as its requests for leases cease.
		m.Tuning.ProbeInterval, m.Tuning.ProbeTimeout, m.Tuning.GossipInterval = time.Second, 300*time.Millisecond, 500*time.Millisecond
		m.Tuning.SuspicionMult, m.Tuning.DialTimeout = 1, m.Tuning.ProbeTimeout // a probe that outlasts its dial proves nothing
	}
	if c.Identity != nil {
		m.Cluster, m.SecretKey = c.Identity.Cluster, c.Identity.Gossip
	}
	return m
}

// crowded reports whether the node is one of so many in a local cluster that it has to spare the cores.
func (c Config) crowded() bool {
	return c.local && (&job.Machine{Cores: runtime.NumCPU()}).Crowded(len(c.Peers))
}

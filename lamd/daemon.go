package lamd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"time"

	"github.com/rs/zerolog"
	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/api/config"
	"github.com/lampause/lampause/internal/api/control"
	"github.com/lampause/lampause/internal/api/podapi"
	"github.com/lampause/lampause/internal/base/logfile"
	"github.com/lampause/lampause/internal/base/meter"
	"github.com/lampause/lampause/internal/base/statefile"
	"github.com/lampause/lampause/internal/kernel/cpus"
	"github.com/lampause/lampause/internal/kernel/limits"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/api"
	"github.com/lampause/lampause/lamd/images"
	"github.com/lampause/lampause/lamd/internal/idle"
	"github.com/lampause/lampause/lamd/internal/leftover"
	"github.com/lampause/lampause/lamd/leader/lead"
	"github.com/lampause/lampause/lamd/leader/member"
	"github.com/lampause/lampause/lamd/leader/quorum"
	"github.com/lampause/lampause/lamd/node"
	"github.com/lampause/lampause/lamd/node/metrics"
	"github.com/lampause/lampause/lamd/peer/nodeapi"
	"github.com/lampause/lampause/lamd/peer/podconn"
	"github.com/lampause/lampause/lamd/peer/relay"
	"github.com/lampause/lampause/lamd/pod"
	"github.com/lampause/lampause/mpi/fabriccheck"
	"github.com/lampause/lampause/pause"
	"github.com/lampause/lampause/scheduler"
	"github.com/lampause/lampause/scheduler/conduct"
)

// Daemon is a node's lamd: its parts, and what they share. It runs once.
type Daemon struct {
	cfg Config
	log zerolog.Logger

	peers  *nodeapi.Peers  // other daemons
	leader *nodeapi.Leader // the daemon that currently leads

	sched *scheduler.Scheduler
	news  *news
	lull  idle.Lull // the cluster has no job
	led   idle.Lull // the leader answers this node, and counts on it

	halt   *halt
	images *images.Keeper
	stores *images.Stores // of all nodes
	lead   *lead.Lead
	member *member.Member
	node   *node.Node
	quorum *quorum.Quorum
	relay  *relay.Relay

	storing storeRequests
}

// Run runs a node's daemon until ctx ends. A node that the others declared
// dead while it lived ends its pods and joins again as a new boot.
//
// Expected errors: those of Config.Validate; bind and file system errors.
func Run(ctx context.Context, cfg Config, log zerolog.Logger) error {
	if cfg.Slots == 0 {
		cfg.Slots = runtime.NumCPU()
	}
	if err := cfg.Validate(); err != nil {
		return fmt.Errorf("lamd: %w", err)
	}
	if cfg.Join {
		peers := peersOf(cfg)
		err := comeAnew(ctx, &cfg, peers, log)
		peers.Close()
		if err != nil {
			return fmt.Errorf("lamd: %w", err)
		}
	}
	cfg.unsettled = &node.Unsettled{}
	boots := statefile.Boot(filepath.Join(cfg.StateDir, "boot"))
	for {
		boot, err := boots.AtLeast(cfg.Boot)
		if err != nil {
			return fmt.Errorf("lamd: %w", err)
		}
		cfg.Boot = boot
		err = runOnce(ctx, cfg, log.With().Str("node", string(cfg.Node)).Uint64("boot", uint64(boot)).Logger())
		var stale *member.StaleBoot
		if !errors.As(err, &stale) {
			return err
		}
		log.Warn().Err(err).Msg("node was declared dead")
		cfg.Boot, cfg.since = max(stale.Boot, cfg.Boot+1), scheduler.Position{}
	}
}

// runOnce runs one boot of the node.
func runOnce(ctx context.Context, cfg Config, log zerolog.Logger) error {
	d, err := newDaemon(ctx, cfg, log)
	if err != nil {
		return err
	}
	defer func() { _ = d.images.Close() }()
	defer d.peers.Close()
	if err := d.openScheduler(ctx); err != nil {
		return err
	}
	if err := d.node.Claim(ctx); err != nil { // before anybody can ask for its pods
		return fmt.Errorf("lamd: %w", err)
	}
	life := ctx
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error { return d.halt.Run(ctx) })
	g.Go(func() error { return d.member.Run(ctx) })
	g.Go(func() error { return d.sched.Run(ctx) })
	g.Go(func() error { return d.news.follow(ctx, d.sched, &d.lull, d.lead.Saw) })
	g.Go(func() error { return d.quorum.Run(ctx) })
	g.Go(func() error { return d.serve(ctx) })
	g.Go(func() error { return d.node.Run(ctx) })
	g.Go(func() error { return d.images.Sweep(ctx, d.sched.State) })
	g.Go(func() error {
		return d.images.WatchRoom(ctx, d.sched.State, d.leader)
	})
	g.Go(func() error { return d.stores.Beat(ctx) })
	g.Go(func() error { d.watchHealth(ctx); return nil })
	g.Go(func() error { cfg.governor.Run(ctx, &d.lull); return nil })
	g.Go(func() error { return logfile.Bound(ctx, log) })
	err = g.Wait()
	var stale *member.StaleBoot
	if errors.As(err, &stale) {
		d.node.Settle(life)
		return errors.Join(err, d.node.End())
	}
	return err
}

func newDaemon(ctx context.Context, cfg Config, log zerolog.Logger) (*Daemon, error) {
	host, err := image.LocalHost()
	if err != nil {
		return nil, fmt.Errorf("lamd: %w", err)
	}
	for _, dir := range []string{cfg.RuntimeDir, cfg.StateDir} {
		if err := os.MkdirAll(dir, 0o711); err != nil { // other users' jobs are in there
			return nil, fmt.Errorf("lamd: %w", err)
		}
	}
	d := &Daemon{cfg: cfg, log: log, news: newNews()}
	d.peers = peersOf(cfg)
	d.peers.Client.Transport = cfg.governor.Transport(d.peers.Client.Transport)
	d.leader = &nodeapi.Leader{Who: func() (job.NodeID, bool) { return d.quorum.Leader() }, Peers: d.peers}
	if d.images, err = images.OpenCommon(cfg.Node, cfg.commonDir, cfg.StateDir, d.peers, component(log, "images")); err != nil {
		return nil, fmt.Errorf("lamd: %w", err)
	}
	d.images.Exe, d.images.Memory, d.images.Board = cfg.Exe, pause.Memory, &meter.Board{}
	d.node = node.New(node.Config{
		Node: cfg.Node, Boot: cfg.Boot, Dir: cfg.RuntimeDir, Tmp: cmp.Or(cfg.TmpDir, filepath.Join(cfg.RuntimeDir, "tmp")), Images: d.images.Dir, Leader: d.leader, Orphan: cfg.Orphan,
		Stuck: func() bool { return d.sched.Stuck() }, Lull: &d.lull, Led: &d.led, Unsettled: cfg.unsettled, Polled: cfg.polled, Board: d.images.Board,
		Starter: pod.Starter{Exe: cfg.Exe}, Port: uint16(cfg.port(podconn.Port)), Log: log, //nolint:gosec // Validate has checked it
	})
	d.images.Checked = d.node.Checked
	if !cfg.local { // the nodes of a local cluster share one machine
		d.images.Idle = d.node.Empty
	}
	d.halt = newHalt(cfg.Node, d.peers, d.node, component(log, "halt"))
	d.relay = relay.New(cfg.Node, d.perform, d.peers, component(log, "tree"))
	machine := host.Offers()
	if machine.Sockets, err = cpus.Sockets(); err != nil {
		log.Warn().Err(err).Msg("ranks cannot be bound or counted by socket here")
	}
	machine.RDMA, machine.TCP, machine.Cores, machine.PIDMax = fabriccheck.RDMA(), cfg.TCP, runtime.NumCPU(), procfs.PIDMax()
	if machine.Limits, err = limits.Own(ctx); err != nil {
		log.Warn().Err(err).Msg("nobody is told when ranks get lower limits here")
	}
	maps.DeleteFunc(machine.Limits, func(_ string, l job.Limit) bool { return l.Hard == unix.RLIM_INFINITY })
	machine.Kernel, _ = procfs.BootID() // without it, ranks of a local cluster may crowd on one core
	usable, _ := cpus.Usable()          // without them, it counts as sharing all cores of its kernel
	machine.CPUs = usable.String()
	last, err := d.images.LastJob()
	if err == nil {
		d.member, err = member.New(member.Config{
			Join: joinOf(cfg, machine, last), Gossip: gossipOf(cfg, d.lull.Rest, component(log, "membership")),
			Leader: d.leader, Tell: func(ev conduct.Event) { d.lead.Event(ev) }, Log: log,
			StepDown: func(ctx context.Context) error { return d.sched.StepDown(ctx) }, Led: &d.led,
		})
	}
	if err != nil {
		return nil, fmt.Errorf("lamd: %w", errors.Join(err, d.images.Close()))
	}
	return d, nil
}

// openScheduler starts this node's replica, and makes the parts that need it; its Run
// must follow. The first voters of a new cluster are chosen from the nodes known at
// boot.
func (d *Daemon) openScheduler(ctx context.Context) error {
	listener, err := scheduler.ListenTCP(ctx, net.JoinHostPort(d.cfg.Addr.String(), strconv.Itoa(d.cfg.port(scheduler.Port))), d.cfg.Identity)
	if err != nil {
		return fmt.Errorf("lamd: %w", err)
	}
	d.sched, err = scheduler.New(scheduler.Config{
		ID: d.cfg.Node, Dir: d.cfg.raftDir(), Tmp: filepath.Join(d.cfg.RuntimeDir, "raft"), Stream: samePort{listener, d.cfg.port(scheduler.Port)}, Log: d.log, Since: d.cfg.since,
		Rest:          d.lull.Rest,
		LeaderChanged: d.leader.Changed,
		Late:          d.member.Late,
		Lead:          func(ctx context.Context, term uint64) { d.lead.Run(ctx, term) },
		Idle:          func(ctx context.Context) bool { return d.lead.Idle(ctx) && d.storing.none() },
		Silence:       func(ctx context.Context, n job.NodeID) (time.Duration, error) { return quorum.Silence(ctx, d.peers, n) },
	})
	if err != nil {
		return fmt.Errorf("lamd: %w", errors.Join(err, listener.Close()))
	}
	d.lead = lead.New(lead.Config{
		Scheduler: d.sched, News: d.news.after, Peers: d.peers, Relay: d.relay, Doubts: d.member.Doubts, Late: d.member.Late, Silent: d.member.Silent, Answers: d.member.Answers, Fence: d.cfg.Fence, Began: d.leader.Changed,
		Stuck: d.sched.Mark, Log: component(d.log, "conductor"), May: func(id job.ID) bool { return d.stores.May(id) },
		Conduct: conduct.Config{Standby: true, Measure: true, SetDigest: image.SetDigest, Lease: nodeapi.LeaseTTL, LeaseMargin: nodeapi.LeaseMargin, Silence: d.cfg.hangGrace, Await: d.cfg.await, PrefetchBytes: nodeapi.PrefetchBytes, CommonDir: d.cfg.commonDir != ""},
	})
	d.stores = &images.Stores{
		Self: d.cfg.Node, Nodes: d.alive, Peers: d.peers, Log: component(d.log, "images"), State: d.sched.State, Apply: d.lead.Apply, Term: d.lead.Term, News: d.news.after,
		KeepSuperseded: d.cfg.keepSuperseded,
	}
	d.quorum = quorum.New(quorum.Config{
		Self: d.cfg.Node, Raft: d.sched, Leads: d.lead.Leads, Absent: d.member.Absent, Peers: d.peers, Led: &d.led, Log: d.log, Changed: d.leader.Changed,
	})
	var all []scheduler.Peer
	for _, p := range d.cfg.Peers {
		all = append(all, scheduler.Peer{ID: p.Node, Addr: net.JoinHostPort(p.Addr.String(), strconv.Itoa(scheduler.Port))})
	}
	first := scheduler.InitialVoters(all)
	if !d.cfg.Join && slices.ContainsFunc(first, func(p scheduler.Peer) bool { return p.ID == d.cfg.Node }) {
		return d.sched.Bootstrap(first)
	}
	return nil
}

// samePort dials all members at the cluster's port. The log has their addresses with the
// default port.
type samePort struct {
	scheduler.Stream
	port int
}

// Dial implements scheduler.Stream.
func (s samePort) Dial(ctx context.Context, address string, timeout time.Duration) (net.Conn, error) {
	host, _, err := net.SplitHostPort(address)
	if err != nil {
		return nil, err
	}
	return s.Stream.Dial(ctx, net.JoinHostPort(host, strconv.Itoa(s.port)), timeout)
}

func component(log zerolog.Logger, name string) zerolog.Logger {
	return log.With().Str("component", name).Logger()
}

// watchHealth runs the node's health check, if it has one, until ctx ends.
func (d *Daemon) watchHealth(ctx context.Context) {
	tell := func(ctx context.Context, h scheduler.Health) error {
		return d.leader.Call(ctx, nodeapi.PathHealth, h, nil)
	}
	d.cfg.health.Watch(ctx, scheduler.NodeRef{Node: d.cfg.Node, Boot: d.cfg.Boot}, tell, component(d.log, "health"))
}

// alive lists the nodes that the log counts on.
func (d *Daemon) alive() []job.NodeID {
	var out []job.NodeID
	for _, n := range d.sched.State().AliveNodes() {
		out = append(out, n.ID)
	}
	return out
}

// serve runs both servers.
func (d *Daemon) serve(ctx context.Context) error {
	handlers := api.New(api.Config{
		State: d.sched.State, Changed: d.news.after, Apply: d.lead.Apply, Lead: d.lead, Raft: d.quorum.Roles, Absent: d.member.Absent, Readings: d.lead.Readings,
		Images: d.stores, Acked: d.stores.Acked, Earlier: d.stores.Earlier, DropEnded: d.stores.DropEnded, Conflicts: leftover.Conflicts,
		Peers: d.peers, Log: component(d.log, "jobs-api"), Site: config.SystemFile,
	}).Handler()
	handlers = d.storing.count(handlers)
	tcp := http.NewServeMux()
	d.node.Routes(tcp)
	d.images.Routes(tcp)
	d.stores.Routes(tcp)
	d.relay.Routes(tcp)
	d.lead.Routes(tcp)
	d.quorum.Routes(tcp)
	tcp.HandleFunc("GET /v1/node/halt", d.halt.serveReach)
	tcp.HandleFunc("POST /v1/node/halt", d.halt.serveOne)
	tcp.HandleFunc("POST /v1/node/leave", d.member.ServeLeave)
	tcp.Handle("/v1/control/", d.lead.While(api.FromPeer(handlers)))
	sheet := metrics.New(metrics.Config{Self: d.cfg.Node, Leader: d.quorum.Leader, State: d.sched.State, Space: d.images.Space, Log: component(d.log, "metrics")})
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error {
		return nodeapi.ServeTCP(ctx, netip.AddrPortFrom(d.cfg.Addr, uint16(d.cfg.port(nodeapi.Port))), d.cfg.Identity, d.cfg.governor.Handler(tcp), component(d.log, "node-api"))
	})
	exchange := &podconn.Exchange{
		Addr: d.cfg.Addr, Port: d.cfg.port(podconn.Port), Identity: d.cfg.Identity, Dir: d.cfg.RuntimeDir, Pods: filepath.Join(d.cfg.RuntimeDir, "pods"), Log: component(d.log, "podconn"),
	}
	g.Go(func() error { return exchange.Run(ctx) })
	if d.cfg.Metrics.IsValid() {
		g.Go(func() error { return sheet.Serve(ctx, d.cfg.Metrics) })
	}
	g.Go(func() error {
		return api.ServeUnix(ctx, filepath.Join(d.cfg.RuntimeDir, control.Socket), d.cfg.governor.Handler(d.control(handlers, sheet)))
	})
	return g.Wait()
}

// control returns the handler of the node's unix socket. Requests that the daemon does not
// answer itself go to the leader.
func (d *Daemon) control(jobs http.Handler, sheet *metrics.Metrics) http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("POST "+podapi.PathBarrier, d.node.RelayBarrier)
	mux.HandleFunc("POST "+podapi.PathPair, d.node.RelayPairing)
	mux.HandleFunc("POST "+podapi.PathFabric, d.node.RelayFabric)
	mux.HandleFunc("POST /v1/nodes/{node}/leave", d.halt.serveLeave)
	mux.HandleFunc("POST /v1/halt", d.halt.serveAll)
	mux.Handle("GET "+metrics.Path, sheet.ForCaller())
	mux.Handle("/", &api.Proxy{
		Self: d.cfg.Node, Leader: d.quorum.Leader, Why: d.quorum.Lacks, Peers: d.peers, Local: jobs, Changes: d.leader,
		Knows: func() bool { return d.sched.State().Index > 0 }, // only voters have the state
	})
	return mux
}

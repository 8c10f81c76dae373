package lamd

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"net/netip"
	"os/signal"
	"runtime"
	"slices"
	"strings"
	"syscall"

	"github.com/rs/zerolog"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/api/trust"
	"github.com/lampause/lampause/internal/base/usertext"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/boot/keep"
	"github.com/lampause/lampause/lamd/internal/governor"
	"github.com/lampause/lampause/lamd/leader/member"
	"github.com/lampause/lampause/lamd/peer/nodeapi"
	"github.com/lampause/lampause/lamd/pod/lease"
	"github.com/lampause/lampause/membership"
)

// Main is `lamd run`: it reads the command line, runs the daemon until TERM or
// INT, and returns the exit code. Usage goes to out.
func Main(ctx context.Context, args []string, out io.Writer, log zerolog.Logger) int {
	cfg, err := parseArgs(args, out)
	if errors.Is(err, flag.ErrHelp) {
		return 0
	}
	if err != nil {
		fmt.Fprintf(out, "lamd run: %v\n", err)
		if apierror.CodeOf(err) != "" {
			return apierror.ExitCode(err)
		}
		return job.ExitUsage
	}
	if err := kernel.CanCheckpoint(); err != nil {
		fmt.Fprintf(out, "lamd run: cannot protect jobs: %v\n", err)
		return job.ExitConfig
	}
	ctx, stop := signal.NotifyContext(ctx, syscall.SIGTERM, syscall.SIGINT)
	defer stop()
	if cfg.crowded() {
		runtime.GOMAXPROCS(1)
	}
	cfg.governor = governor.ForDaemon()
	err = Run(ctx, cfg, log)
	var order halted
	if errors.As(err, &order) {
		log.Info().Bool("purge", order.Purge).Msg("cluster halted")
		status := keep.Over
		if order.Purge {
			status = keep.OverPurge
		}
		if order.Partly {
			status |= keep.Partly
		}
		return status
	}
	if errors.Is(err, member.ErrLeft) {
		log.Info().Err(err).Msg("daemon ended")
		return keep.Left
	}
	if err != nil && ctx.Err() == nil {
		log.Error().Err(err).Msg("daemon ended")
		return job.ExitInternal
	}
	return 0
}

// parseArgs reads the flags of `lamd run`.
//
// Expected errors: flag.ErrHelp, or one that names the flag.
func parseArgs(args []string, out io.Writer) (Config, error) {
	var cfg Config
	var node, addr, peers, identity, speed, fence string
	var boot uint64
	fs := flag.NewFlagSet("lamd run", flag.ContinueOnError)
	fs.SetOutput(out)
	fs.StringVar(&node, "node", "", "name of this node")
	fs.StringVar(&addr, "addr", "", "IP address of this node")
	fs.StringVar(&peers, "peers", "", "all nodes: NAME=ADDRESS,...")
	fs.BoolVar(&cfg.Join, "join", false, "the cluster is there already: never begin a log of its own")
	fs.StringVar(&identity, "identity", "", "file by which this node proves to the others who it is")
	fs.BoolVar(&cfg.local, "local", false, "all nodes share one machine; set by lam")
	fs.StringVar(&cfg.RuntimeDir, "runtime-dir", "", "directory of this node's sockets and pods")
	fs.StringVar(&cfg.StateDir, "state-dir", "", "directory of this node's log and images")
	fs.StringVar(&cfg.TmpDir, "tmp-dir", "", "directory for the $TMPDIR of jobs; default RUNTIME-DIR/tmp")
	fs.BoolVar(&cfg.Spare, "spare", false, "keep this node free of ranks until one is lost")
	fs.IntVar(&cfg.Slots, "slots", 0, "ranks that fit; 0 = number of cores")
	fs.IntVar(&cfg.Port, "port", membership.DefaultPort, "first of the four ports of this node, the same on all nodes")
	fs.StringVar(&fence, "fence-with", "", "command that gets the name of a dead node as its last argument, and ends with 0 once that node is certainly off (power switch, IPMI): ranks come back sooner")
	fs.StringVar(&cfg.health.Command, "health", "", "shell command that checks this node, which is drained while it fails")
	fs.Var(usertext.DurationFlag(&cfg.health.Interval, nodeapi.HealthInterval), "health-interval", "`duration` of the pause between two health checks")
	fs.Var(usertext.DurationFlag(&cfg.health.Timeout, nodeapi.HealthTimeout), "health-timeout", "`duration` after which a health check is killed, and has failed")
	fs.Var(usertext.DurationFlag(&cfg.Orphan, lease.Orphan), "orphan", "`duration` for which pods stand still without their cluster before they end")
	fs.Var(usertext.DurationFlag(&cfg.hangGrace, 0), "hang-grace", "`duration` for which another daemon may be stopped before its node counts as dead (default: a few seconds)")
	fs.Var(usertext.DurationFlag(&cfg.await.Limit, 0), "await", "`duration` for which jobs stand still for a silent node that no spare can replace; set by lam")
	fs.StringVar((*string)(&cfg.await.Needed), "needed", "", "`node` that no spare can replace; set by lam")
	fs.BoolVar(&cfg.keepSuperseded, "keep-superseded", false, "leave it to the client to remove the older checkpoint from a shared directory that is short of room; set by lam")
	fs.StringVar(&cfg.commonDir, "common-dir", "", "directory on a shared file system in which all nodes keep their images, and link those of the others; the client then asks for the periodic checkpoints; set by lam")
	fs.Func("polled-memory", "the memory limit that a batch system enforces on this node by polling, as `JSON`; set by lam", func(text string) error {
		return json.Unmarshal([]byte(text), &cfg.polled)
	})
	fs.StringVar(&speed, "tcp", "", "what TCP does between the hosts, such as \""+job.Speed{LatencyUS: 12, Mbits: 9400}.String()+"\"; for people who ask")
	fs.TextVar(&cfg.Metrics, "metrics", netip.AddrPort{}, "IP:PORT at which a Prometheus server gets /metrics, as does everybody who reaches it")
	fs.Uint64Var(&boot, "boot", 1, "boot number of the node")
	fs.Uint64Var(&cfg.Session, "session", 1, "number of this start of the daemon")
	if err := fs.Parse(args); err != nil {
		return cfg, err
	}
	if fs.NArg() > 0 {
		return cfg, fmt.Errorf("unexpected argument %q", fs.Arg(0))
	}
	var err error
	if cfg.Addr, err = netip.ParseAddr(addr); err != nil {
		return cfg, fmt.Errorf("--addr: %w", err)
	}
	if cfg.Peers, err = parsePeers(peers); err != nil {
		return cfg, err
	}
	if speed != "" {
		if cfg.TCP, err = job.ParseSpeed(speed); err != nil {
			return cfg, fmt.Errorf("--tcp: %w", err)
		}
	}
	cfg.Fence = strings.Fields(fence)
	cfg.Node, cfg.Boot = job.NodeID(node), job.Boot(boot)
	if cfg.Identity, err = identify(identity); err != nil {
		return cfg, err
	}
	return cfg, cfg.Validate()
}

// identify loads the node's identity. One is required: anyone who can talk to a daemon controls it.
//
// Expected errors: apierror.Refused, with job.ExitConfig.
func identify(path string) (*trust.Identity, error) {
	if path == "" {
		return nil, apierror.New(apierror.Refused, "no --identity: anybody on the network could command this daemon; "+
			"`lam boot` gives every node its identity").WithExit(job.ExitConfig)
	}
	id, err := trust.Load(path)
	if err != nil {
		return nil, apierror.New(apierror.Refused, "%w", err).WithExit(job.ExitConfig)
	}
	return id, nil
}

// parsePeers reads "n1=10.77.0.11,n2=10.77.0.12".
func parsePeers(s string) ([]Peer, error) {
	var out []Peer
	for part := range strings.SplitSeq(s, ",") {
		name, addr, ok := strings.Cut(part, "=")
		a, err := netip.ParseAddr(addr)
		if !ok || err != nil || !job.ValidNode(job.NodeID(name)) {
			return nil, fmt.Errorf("--peers: %q is not NAME=ADDRESS", part)
		}
		if slices.ContainsFunc(out, func(p Peer) bool { return string(p.Node) == name || p.Addr == a }) {
			return nil, fmt.Errorf("--peers: %q: named twice", part)
		}
		out = append(out, Peer{Node: job.NodeID(name), Addr: a})
	}
	return out, nil
}

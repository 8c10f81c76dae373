package local

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/signal"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/rs/zerolog"
	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/api/control"
	"github.com/lampause/lampause/internal/api/paths"
	"github.com/lampause/lampause/internal/api/trust"
	"github.com/lampause/lampause/internal/base/wait"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/internal/unixsock"
)

// HolderMain is `lamd local`: pid 1 of a local cluster. It builds the network
// and the nodes, reports, and then serves fail, revive and halt until it is
// told to end.
//
// Precondition: started by Boot, with descriptors 3 to 6.
func HolderMain(ctx context.Context, log zerolog.Logger) int {
	rep, err := inherited(fdReport, "report")
	if err != nil {
		log.Error().Err(err).Msg("holder cannot start")
		return job.ExitUsage
	}
	for fd := fdConfig; fd <= fdGate; fd++ {
		syscall.CloseOnExec(fd)
	}
	defer func() { _ = rep.Close() }()
	h := &holder{log: log, gate: os.NewFile(fdGate, "gate")}
	if err := h.setUp(ctx); err != nil {
		log.Error().Err(err).Msg("local cluster cannot start")
		_ = json.NewEncoder(rep).Encode(report{Kind: reportError, Text: err.Error(), Exit: job.ExitInternal})
		return job.ExitInternal
	}
	if err := json.NewEncoder(rep).Encode(report{Kind: reportReady, HostPID: h.cluster.HolderPID}); err != nil {
		// The booting command is gone: nobody will ever use this cluster.
		log.Error().Err(err).Msg("booting command has gone")
		h.powerOffAll()
		h.cleanUp()
		return job.ExitInternal
	}
	_ = rep.Close()
	if err := h.serve(ctx); err != nil {
		log.Error().Err(err).Msg("local cluster ended")
		return job.ExitInternal
	}
	return 0
}

// holder is the state of a local cluster.
//
// Lock order: op before mu. op serialises boot, fail, revive and halt; mu
// guards cluster and is never held across a wait.
type holder struct {
	log       zerolog.Logger
	cfg       holderConfig
	gate      *os.File // for the nodes
	authority *trust.Authority

	op       sync.Mutex
	machines []*machine // fixed after setUp
	listener net.Listener
	halt     chan struct{} // closed by the first halt request
	halting  sync.Once

	mu      sync.Mutex
	cluster Cluster

	saving sync.Mutex // serialises writers of cluster.json
	swept  bool       // the file is gone for good; guarded by saving
}

func (h *holder) setUp(ctx context.Context) error {
	if os.Getpid() != 1 {
		return errors.New("not pid 1 of its own pid namespace")
	}
	if err := readConfig(&h.cfg); err != nil {
		return err
	}
	h.halt = make(chan struct{})
	if err := h.describe(); err != nil {
		return err
	}
	if err := forgetLogs(h.cfg.State); err != nil {
		return err
	}
	if err := makeSwitch(h.cfg.MTU); err != nil {
		return err
	}
	var err error
	if h.authority, err = trust.Found(); err != nil {
		return err
	}
	if h.listener, err = unixsock.Listen("unix", h.cfg.ClusterSocket(), 0o600); err != nil {
		return fmt.Errorf("control socket: %w", err)
	}
	for i, id := range names(h.cfg.Nodes, h.cfg.Spares) {
		h.machines = append(h.machines, &machine{h: h, index: i, id: id})
	}
	if err := h.saveCluster(); err != nil { // before any process: a dead holder's files must be found
		return err
	}
	if err := h.powerOnAll(ctx); err != nil {
		return err
	}
	return h.saveCluster()
}

// Nodes are powered on in waves. Daemons that all start at once on a few cores answer late,
// and then examine each other, which costs even more processor time.
const (
	wave     = 16
	waveWait = 5 * time.Second // for those before to be alive
)

// powerOnAll boots every node.
func (h *holder) powerOnAll(ctx context.Context) error {
	for next := range slices.Chunk(h.machines, wave) {
		c := h.snapshot()
		if _, err := AwaitNodes(ctx, &c, waveWait); err != nil { // the booting command waits longer, and judges
			h.log.Warn().Err(err).Msg("more nodes get power all the same")
		}
		var g errgroup.Group
		for _, m := range next {
			g.Go(func() error { return m.powerOn(ctx) })
		}
		if err := g.Wait(); err != nil {
			return err
		}
	}
	return nil
}

// describe fills in the cluster's description, all nodes still down.
func (h *holder) describe() error {
	c, err := heldHere(h.cfg.Dirs, h.cfg.Made)
	if err != nil {
		return err
	}
	c.Subnet, c.UID = h.cfg.Subnet, h.cfg.UID
	for i, id := range names(h.cfg.Nodes, h.cfg.Spares) {
		role := roleCompute
		if i >= h.cfg.Nodes {
			role = roleSpare
		}
		last, err := bootOf(h.cfg.NodeState(id)).Last()
		if err != nil {
			return err
		}
		c.Nodes = append(c.Nodes, Node{Node: id, Addr: address(h.cfg.Subnet, i), Role: role, State: NodeDown, Boot: last})
	}
	h.cluster = c
	return nil
}

// heldHere describes a cluster, still without nodes, whose holder is this process. It has
// to be called while /proc is the host's.
func heldHere(d paths.Dirs, made bool) (Cluster, error) {
	c := Cluster{Version: Version, Dirs: d, Created: time.Now(), MadeRuntime: made}
	var err error
	if c.HolderPID, err = hostPID(); err != nil {
		return c, err
	}
	if c.HolderStart, err = startTime(c.HolderPID); err != nil {
		return c, fmt.Errorf("own start time: %w", err)
	}
	c.BootID, err = BootID()
	return c, err
}

// saveCluster writes cluster.json, unless the cluster is being removed.
func (h *holder) saveCluster() error {
	h.saving.Lock()
	defer h.saving.Unlock()
	if h.swept {
		return nil
	}
	c := h.snapshot()
	return writeCluster(&c)
}

// snapshot returns a copy of the description.
func (h *holder) snapshot() Cluster {
	h.mu.Lock()
	defer h.mu.Unlock()
	c := h.cluster
	c.Nodes = append([]Node(nil), c.Nodes...)
	return c
}

// update changes one node's description.
func (h *holder) update(i int, change func(*Node)) {
	h.mu.Lock()
	defer h.mu.Unlock()
	change(&h.cluster.Nodes[i])
}

// peers is lamd's --peers: every node with its address.
func (h *holder) peers() string {
	c := h.snapshot()
	var all []string
	for _, n := range c.Nodes {
		all = append(all, fmt.Sprintf("%s=%s", n.Node, n.Addr))
	}
	return strings.Join(all, ",")
}

// serve answers control requests until halt, SIGTERM or ctx; then it ends the
// nodes and removes the runtime files.
func (h *holder) serve(ctx context.Context) error {
	ctx, stop := signal.NotifyContext(ctx, unix.SIGTERM, unix.SIGINT)
	defer stop()
	srv := &http.Server{Handler: h.routes(), ConnContext: control.ConnContext, ReadHeaderTimeout: 10 * time.Second}
	var g errgroup.Group
	g.Go(func() error {
		if err := srv.Serve(h.listener); !errors.Is(err, http.ErrServerClosed) {
			return err
		}
		return nil
	})
	wait.For(ctx, h.halt)
	h.op.Lock() // no fail or revive from here on
	defer h.op.Unlock()
	h.log.Info().Msg("halting")
	h.stopAll()
	bounded, cancel := context.WithTimeout(context.WithoutCancel(ctx), 2*time.Second)
	defer cancel()
	_ = srv.Shutdown(bounded)
	err := g.Wait()
	h.cleanUp()
	return err
}

// stopAll ends every node in order, and by force if it does not end.
func (h *holder) stopAll() {
	var all sync.WaitGroup
	for _, m := range h.machines {
		all.Go(m.shutDown)
	}
	all.Wait()
}

// powerOffAll ends every node at once.
func (h *holder) powerOffAll() {
	for _, m := range h.machines {
		if err := m.powerOff(); err != nil {
			h.log.Warn().Err(err).Str("node", string(m.id)).Msg("power off")
		}
	}
}

// cleanUp removes the runtime files.
func (h *holder) cleanUp() {
	h.saving.Lock()
	defer h.saving.Unlock()
	h.swept = true
	c := h.snapshot()
	if err := sweep(&c); err != nil {
		h.log.Warn().Err(err).Msg("remove runtime files")
	}
	unclaim(c.Dirs, c.MadeRuntime)
}

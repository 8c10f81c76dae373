// Package node manages the pods of a node. It builds and ends them on the leader's orders
// (serve.go, pods.go), passes requests on to their supervisors, reports from them to the
// leader and renews their leases (agent.go), and keeps the output of those that have ended
// (archive.go). It never touches a rank: the supervisor does, and outlives this daemon,
// whose successor finds it by its socket (adopt.go).
//
// Lock order: pods.busy is held, per pod, while a request to its supervisor is
// under way; pods.mu is a leaf.
package node

import (
	"cmp"
	"context"
	"errors"
	"path/filepath"
	"sync"
	"time"

	"github.com/rs/zerolog"
	"golang.org/x/sync/errgroup"

	"github.com/lampause/lampause/internal/base/meter"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/internal/idle"
	"github.com/lampause/lampause/lamd/internal/keylock"
	"github.com/lampause/lampause/lamd/peer/nodeapi"
)

// Config is what a Node needs.
type Config struct {
	Node   job.NodeID
	Boot   job.Boot
	Dir    string              // for what does not outlive the machine: pods, ended
	Tmp    string              // has the $TMPDIR of each job
	Images func(job.ID) string // directory of a job's images
	Leader *nodeapi.Leader
	Orphan time.Duration // how long pods without a lease wait for one; 0 = lease.Orphan
	Stuck  func() bool   // the node's log cannot be written; nil: never
	Lull   *idle.Lull    // set after every request for leases: the cluster has no job
	Led    *idle.Lull    // likewise: that, or this node's leases were renewed

	Board     *meter.Board // progress of the daemon's own work, for the leader; may be nil
	Unsettled *Unsettled   // of all lives of the node; nil: nobody asks

	Polled job.PolledLimit // for all its pods
	Port   uint16          // podapi.PodSpec.DaemonPort

	Starter Starter
	Log     zerolog.Logger
}

// Node manages the pods of one life of a node. It is safe for concurrent use.
type Node struct {
	cfg     Config
	pods    *pods
	archive *archive
	agent   *agent
	log     zerolog.Logger

	carrying  nodeapi.Joined[nodeapi.StandbyRequest, nodeapi.StandbyReply]
	following keylock.Locks[struct{}] // held while a standby reads an image

	found []claimed      // by Claim, for Run
	up    chan *localPod // pods to watch
	over  chan struct{}  // closed when pods are no longer watched
}

// New returns a node without pods. Claim and Run must follow.
func New(cfg Config) *Node {
	log := func(component string) zerolog.Logger { return cfg.Log.With().Str("component", component).Logger() }
	n := &Node{cfg: cfg, log: log("node-api"), up: make(chan *localPod), over: make(chan struct{})}
	n.archive = &archive{dir: filepath.Join(cfg.Dir, "ended")}
	n.pods = newPods(filepath.Join(cfg.Dir, "pods"), cfg.Starter, log("pods"))
	n.pods.board = cfg.Board
	n.pods.unsettled, n.pods.boot = cmp.Or(cfg.Unsettled, n.pods.unsettled), cfg.Boot
	n.pods.onUp = func(p *localPod) {
		n.agent.renewSoon()
		select {
		case n.up <- p:
		case <-n.over: // the next daemon adopts it
		}
	}
	n.agent = &agent{node: cfg.Node, boot: cfg.Boot, pods: n.pods, leader: cfg.Leader, stuck: cfg.Stuck, board: cfg.Board, lull: cfg.Lull, led: cfg.Led, soon: make(chan struct{}, 1), log: log("agent")}
	return n
}

// Claim finds the pods that an earlier daemon left, before anybody can ask for them.
//
// Expected errors: those of the file system; one for a pod of a release that this one cannot drive, which goes on.
func (n *Node) Claim(ctx context.Context) error {
	var err error
	n.found, err = n.pods.claim(ctx)
	return err
}

// Run adopts the pods that Claim found, and serves all pods until ctx ends. They go
// on after that.
func (n *Node) Run(ctx context.Context) error {
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error {
		defer close(n.over)
		for {
			select {
			case <-ctx.Done():
				return ctx.Err()
			case p := <-n.up:
				g.Go(func() error { n.agent.watch(ctx, p); return nil })
			}
		}
	})
	g.Go(func() error { n.adopt(ctx); return nil })
	g.Go(func() error { return n.agent.renewLeases(ctx) })
	return g.Wait()
}

// adopt takes over the pods that were found, and tells the leader of those that ended
// meanwhile. It contacts all of them concurrently, as some may not answer.
func (n *Node) adopt(ctx context.Context) {
	var all sync.WaitGroup
	for _, c := range n.found {
		all.Go(func() {
			gone, err := n.pods.meet(ctx, c)
			if err != nil {
				n.log.Error().Err(err).Uint64("job", uint64(c.pod.id.Job)).Msg("pod of an earlier daemon")
			}
			if gone {
				n.agent.reportGone(ctx, c.pod)
			}
		})
	}
	all.Wait()
}

// Empty reports whether the node has no pod.
func (n *Node) Empty() bool { return len(n.pods.list()) == 0 }

// Settle comes before End on a node that was declared dead: its pods may have overruns to report.
func (n *Node) Settle(ctx context.Context) {
	var all sync.WaitGroup
	for _, p := range n.pods.list() {
		all.Go(func() { p.settle(ctx) })
	}
	all.Wait()
}

// End ends every pod: this life of the node is over.
func (n *Node) End() error {
	each := func(*localPod) bool { return true }
	var errs []error
	for _, p := range n.pods.list() {
		errs = append(errs, n.pods.kill(context.Background(), p.id, each)) // bounded by nodeapi.KillMax
	}
	for _, p := range n.pods.listStandbys() {
		errs = append(errs, n.pods.dismissIf(context.Background(), p))
	}
	return errors.Join(errs...)
}

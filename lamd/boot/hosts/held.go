package hosts

import (
	"context"
	"encoding/json"
	"errors"
	"os"
	"os/exec"
	"os/signal"
	"slices"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/api/control"
	"github.com/lampause/lampause/internal/api/paths"
	"github.com/lampause/lampause/internal/base/wait"
	"github.com/lampause/lampause/job"
)

// Held is a cluster whose nodes are processes of its launcher for as long as they live. So
// they belong to the steps of a batch job, which accounts for them and ends them.
type Held struct {
	b    *boot
	Dirs paths.Dirs        // of the caller's host
	Ends <-chan job.NodeID // the hosts whose agents have ended; closed when none is left
}

// Hold is Boot for a cluster that ends with its caller, or with the heir if the caller's
// host dies, and leaves nothing. It needs o.Told. The zero Heir is none.
//
// Expected errors: those of Boot.
func Hold(ctx context.Context, o Options, heir Heir) (*Held, error) {
	for began := time.Now(); ; {
		b := newBoot(o)
		b.stalled = heir.Silent
		_, err := b.bringUp(ctx)
		if err == nil && len(heir.Command) > 0 {
			err = b.each(func(h *host) error { return h.s.ask(ctx, doHeir, heir, nil) })
		}
		if err == nil {
			return b.hold(), nil
		}
		b.close()
		outage := o.Told != nil && !b.refused && !errors.Is(err, errUnreached) && apierror.CodeOf(err) == apierror.Unavailable
		if !outage || time.Since(began) > repeatFor || !wait.Sleep(ctx, repeatAfter) {
			return nil, err
		}
	}
}

// The boot of a batch job is repeated while hosts do not answer, as an outage must not cost the allocation.
const repeatFor, repeatAfter = 30 * time.Second, 2 * time.Second

// hold follows the agents until they end.
func (b *boot) hold() *Held {
	ends := make(chan job.NodeID, len(b.hosts))
	var all sync.WaitGroup
	for _, h := range b.hosts {
		all.Go(func() {
			h.s.follow()
			ends <- job.NodeID(h.entry.Host)
		})
	}
	go func() { // ends with the launchers, which End sees to
		defer close(ends)
		all.Wait()
	}()
	here, _ := thisMachine() // else it is the first, as usual
	own := slices.IndexFunc(b.hosts, func(h *host) bool { return h.facts.Machine == here })
	return &Held{b, b.hosts[max(own, 0)].facts.Dirs, ends}
}

// acknowledgeMax is how long a node that may be dead has to confirm that it ends.
const acknowledgeMax = 2 * time.Second

// End ends all nodes and returns when nothing of them is left. The launcher of a node that is not
// known to be alive is killed unless the node answers: one that was only slow has files to remove.
func (h *Held) End(nodes []control.Node) {
	doubtful := map[job.NodeID]bool{}
	for _, n := range nodes {
		doubtful[n.Node] = n.State != "alive"
	}
	defer time.AfterFunc(acknowledgeMax, func() {
		for _, o := range h.b.hosts {
			if doubtful[job.NodeID(o.entry.Host)] && !o.s.ending.Load() {
				o.s.cancel()
			}
		}
	}).Stop()
	for _, o := range h.b.hosts {
		_ = json.NewEncoder(o.s.in).Encode(request{Do: doEnd}) // fails when it has ended
	}
	h.b.close()
	for range h.Ends { //nolint:revive // until it is closed
	}
}

// FailLast kills all processes of the cluster on its last host that is no spare, unless that is the first.
//
// Expected errors: one for users; that of a launcher that has ended.
func (h *Held) FailLast() error {
	last := len(h.b.hosts) - h.b.o.Spares - 1
	if last < 1 {
		return errors.New("only the first node has ranks")
	}
	return json.NewEncoder(h.b.hosts[last].s.in).Encode(request{Do: doFail})
}

// Heir takes over from the caller of Hold if the caller ends early, because its host died
// or the batch system ended it first. The command runs on one of the living nodes, waits
// for the end of what runs there, and halts the cluster.
type Heir struct {
	Of      job.NodeID `json:"of"`      // the caller's host
	Command []string   `json:"command"` // exits with 0 once it has halted the cluster; given the extra argument Leaving, it must end what runs
	// Grace is how long the command may take to end once the batch system wants that.
	Grace time.Duration `json:"grace_ns"`
	// Silent runs now and then on every other node while the caller's host or the cluster does not answer, and once
	// with the extra argument Leaving. It exits with 0 if the node is to end.
	Silent []string `json:"silent,omitempty"`
}

// Leaving tells an heir that the batch system wants the job to end.
const Leaving = "leaving"

const (
	lookEvery = 2 * time.Second
	// verdictMax is how long the nodes may take to agree on a host's death after its connections have
	// ended. Without such a verdict only the caller itself is gone, and all nodes end. The node on
	// the caller's host ends last, or the others would think that the host died.
	verdictMax = 10 * time.Second
)

// succeed checks whether the caller is gone, and if so acts as the heir when it is this
// node's turn. It reports whether this node is to end.
func (a *agent) succeed(ctx context.Context) (over bool) {
	if a.heir == nil {
		return a.bootAbandoned(ctx)
	}
	if a.leaving && !a.askedWhy { // the batch system may be ending the job because it has lost the caller's host
		a.askedWhy = true
		a.askBatchSystem(ctx, Leaving)
	}
	if a.host.Ended() {
		return true
	}
	nodes, err := a.host.Nodes(ctx)
	if err != nil {
		nodes = nil // the daemon may come back
	}
	if a.abandoned(ctx, slices.ContainsFunc(nodes, func(n control.Node) bool { return n.Node == a.heir.Of && n.State != "suspect" })) {
		return true
	}
	mine, over := a.turn(a.host.Node(), nodes)
	if !mine {
		return over
	}
	ctx, stop := signal.NotifyContext(ctx, unix.SIGTERM)
	defer stop()
	line := a.heir.Command
	if a.leaving {
		line = append(line, Leaving)
	}
	cmd := a.command(ctx, line)
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true} // a signal to the step reaches it once
	cmd.Cancel, cmd.WaitDelay = func() error { return cmd.Process.Signal(unix.SIGTERM) }, a.heir.Grace
	return cmd.Run() == nil // it reports the outcome to the user; on failure the next check decides again
}

// command returns one of the heir's, which finds the node of this host.
func (a *agent) command(ctx context.Context, line []string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, line[0], line[1:]...)
	cmd.Env = append(os.Environ(), "LAM_RUNTIME_DIR="+a.dirs.Runtime, "LAM_STATE_DIR="+a.dirs.State)
	return cmd
}

// abandoned runs Heir.Silent when it is due, and reports whether this node is to end. The pauses grow to
// minutes, as it asks the batch system.
func (a *agent) abandoned(ctx context.Context, answered bool) bool {
	if answered || a.leaving {
		a.unanswered = 0
		return false
	}
	if a.unanswered++; !slices.Contains([]int{1, 2, 4, 8, 16}, a.unanswered) && a.unanswered%32 != 0 {
		return false
	}
	return a.askBatchSystem(ctx)
}

// askBatchSystem runs Heir.Silent if it is this node's turn, and reports whether that has succeeded.
func (a *agent) askBatchSystem(ctx context.Context, more ...string) bool {
	return len(a.heir.Silent) > 0 && a.host.Node() != a.heir.Of && a.rota.next() && a.command(ctx, slices.Concat(a.heir.Silent, more)).Run() == nil
}

// askersMax is how many nodes ask the batch system at a time: it limits the rate of each user's requests.
const askersMax = 4

// rota says in which rounds a node asks the batch system. Neighbours, which may be lost together, have different ones.
type rota struct {
	Round  int `json:"round"`  // the node asks when this is 0
	Rounds int `json:"rounds"` // after which all have asked
}

func rotaOf(node, nodes int) rota {
	rounds := (nodes + askersMax - 1) / askersMax
	return rota{node % rounds, rounds}
}

// next reports whether the node asks in this round, and goes on to the next.
func (r *rota) next() bool {
	mine := r.Round == 0
	r.Round = (r.Round + 1) % max(r.Rounds, 1)
	return mine
}

// stalledLooks is more looks than a boot may go without progress.
const stalledLooks = int(lookMax/lookEvery) + 2

// bootAbandoned is abandoned for the time before the heir is known. If the caller's host dies then, its
// requests just stop.
func (a *agent) bootAbandoned(ctx context.Context) bool {
	if a.idleLooks++; len(a.stalled) == 0 || a.leaving || a.idleLooks%stalledLooks != 0 {
		return false
	}
	return a.rota.next() && a.command(ctx, a.stalled).Run() == nil
}

// turn reports whether this node is to be the heir, because no living node precedes it, or
// is to end, because only the caller itself is gone.
func (a *agent) turn(here job.NodeID, nodes []control.Node) (mine, over bool) {
	dead := slices.ContainsFunc(nodes, func(n control.Node) bool { return n.Node == a.heir.Of && n.State == "dead" })
	if dead {
		a.cut = time.Time{} // the host's death explains the cut: if the host returns, so does the caller
	} else if a.cut.IsZero() || !a.leaving {
		patience := verdictMax
		if here == a.heir.Of {
			patience *= 2
		}
		return false, !a.cut.IsZero() && time.Since(a.cut) > patience
	}
	first := slices.IndexFunc(nodes, func(n control.Node) bool { return n.State == "alive" })
	return first >= 0 && nodes[first].Node == here, false
}

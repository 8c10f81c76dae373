// Package lead carries out the decisions of the jobs' conductor while this node leads.
//
// The decisions are those of scheduler/conduct, a pure core. For each term one
// goroutine drives it (term.go). Its actions are carried out in goroutines of their
// own (act.go), through the relay where many nodes are asked (asks.go). Other daemons
// report to the leader and ask it for leases (serve.go), which do not wait for that goroutine (renew.go).
package lead

import (
	"context"
	"net/http"
	"sync"
	"time"

	"github.com/rs/zerolog"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/api/podapi"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/peer/nodeapi"
	"github.com/lampause/lampause/scheduler"
	"github.com/lampause/lampause/scheduler/conduct"
)

// Scheduler has the replicated state.
type Scheduler interface {
	State() *scheduler.State
	Apply(ctx context.Context, c scheduler.Command) (scheduler.Result, error)
	Confirm(ctx context.Context) (term uint64, err error) // this node leads that term, as of now
	Unseat(ctx context.Context, node job.NodeID) (scheduler.Position, error)
	Voters() ([]scheduler.Peer, error)
	Electors() []scheduler.Peer
	Former(term uint64) (time.Duration, error)
}

// Peers asks other nodes.
type Peers interface {
	Call(ctx context.Context, node job.NodeID, method, path string, in, out any) error
	PostPhase(ctx context.Context, node job.NodeID, id job.PodID, in podapi.PhaseRequest) (*podapi.PhaseReply, error)
}

// Relay asks many nodes at once.
type Relay interface {
	Width() int // up to this many nodes are asked directly
	Wide(asks []nodeapi.Ask) [][]int
	Call(ctx context.Context, asks []nodeapi.Ask) []nodeapi.Done
}

// Config is what a Lead needs.
type Config struct {
	Scheduler Scheduler
	News      func(after uint64) <-chan struct{} // closed once the state is newer than that index
	Conduct   conduct.Config
	Peers     Peers
	Relay     Relay                                  // nil: every pod is asked by a request of its own
	Doubts    func(*scheduler.State) []conduct.Event // evidence against nodes at the start of a term
	Late      func(scheduler.NodeRef)                // called for nodes with pods that have missed a request for leases
	Silent    func(scheduler.NodeRef)                // called for nodes with pods that no longer ask for leases
	Answers   func(scheduler.NodeRef)                // called for nodes that may be alive despite a verdict against them
	Fence     []string                               // command that is given a dead node's name, and ends with 0 once the node is certainly off; may be empty
	Stuck     func(job.NodeID, bool)                 // told whether a node can write its log; may be nil
	May       func(job.ID) bool                      // whether other clusters leave a job to this one; may be nil
	Began     func()                                 // called once this node works as the leader; may be nil
	Log       zerolog.Logger
}

// Lead is what this node does as the leader. It is safe for concurrent use.
type Lead struct {
	cfg Config

	returned sync.Map // scheduler.NodeRef of lives that are over, as the node itself is back
	unsaved  unsaved

	mu  sync.Mutex // guards below
	now *term      // nil while this node does not lead
}

// New returns a Lead that waits for its first term.
func New(cfg Config) *Lead { return &Lead{cfg: cfg} }

// Run leads for one term, until ctx ends.
func (l *Lead) Run(ctx context.Context, number uint64) {
	act := &actor{peers: l.cfg.Peers, propose: l.propose, state: l.cfg.Scheduler.State, relay: l.cfg.Relay}
	t := newTerm(number, act, func(d conduct.Drop) {
		if err := act.drop(ctx, d); err != nil && ctx.Err() == nil {
			l.cfg.Log.Debug().Err(err).Msg("images not dropped; swept later")
		}
	}, l.cfg.Log)
	t.contacts.also, t.examine = l.cfg.May, l.cfg.Answers
	l.set(t)
	defer l.set(nil)
	if l.cfg.Began != nil {
		l.cfg.Began()
	}
	for _, ev := range append(l.cfg.Doubts(l.cfg.Scheduler.State()), l.unsaved.events()...) {
		t.event(ev)
	}
	var watcher sync.WaitGroup
	defer watcher.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	watcher.Go(func() { t.roll.watch(ctx, l.cfg.Scheduler.State, l.cfg.Late, l.cfg.Silent) })
	watcher.Go(func() { l.fence(ctx, t.event) })
	watcher.Go(func() { l.learnFormer(ctx, t) })
	watcher.Go(func() { l.endForsaken(ctx, t.contacts) })
	watcher.Go(func() { l.keepDates(ctx) })
	t.run(ctx, l.cfg.Conduct, l.cfg.Scheduler.State, l.cfg.News)
}

func (l *Lead) set(t *term) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.now = t
}

// term returns the driver of the conductor while this node leads, else nil.
func (l *Lead) term() *term {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.now
}

// Term returns the term in which this node leads, false when it does not.
func (l *Lead) Term() (uint64, bool) {
	t := l.term()
	if t == nil {
		return 0, false
	}
	return t.number, true
}

// Leads reports whether this node works as the leader.
func (l *Lead) Leads() bool { return l.term() != nil }

// Event tells the conductor what happened, if there is one.
func (l *Lead) Event(ev conduct.Event) {
	if t := l.term(); t != nil {
		t.event(ev)
	}
}

// Verb has the conductor carry out a user's verb.
//
// Expected errors: nodeapi.ErrNotLeading; *apierror.Error that must not be repeated.
func (l *Lead) Verb(ctx context.Context, v conduct.Verb) (conduct.Answer, error) {
	t := l.term()
	if t == nil {
		return conduct.Answer{}, nodeapi.ErrNotLeading
	}
	return t.verb(ctx, v)
}

// Idle reports whether a change of leader would disturb no job now.
func (l *Lead) Idle(ctx context.Context) bool {
	t := l.term()
	if t == nil {
		return false
	}
	idle, err := look(ctx, t, func(c *conduct.Leader) bool { return c.Idle(t.now()) })
	return err == nil && idle
}

// Suspects lists the nodes under suspicion, as far as a leader knows.
func (l *Lead) Suspects(ctx context.Context) map[job.NodeID]bool {
	t := l.term()
	if t == nil {
		return nil
	}
	return t.suspects(ctx)
}

// While refuses requests of other daemons that take this node for the leader when it
// is not.
func (l *Lead) While(h http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if l.term() == nil {
			apierror.Write(w, nodeapi.ErrNotLeading)
			return
		}
		h.ServeHTTP(w, r)
	})
}

// Apply puts a command into the log; only the leader can.
func (l *Lead) Apply(ctx context.Context, c scheduler.Command) error {
	_, err := l.cfg.Scheduler.Apply(ctx, c)
	return err
}

// promptly is how soon a majority has to answer a leader that declares deaths. A late
// answer may mean that the network was down until just now, which may also explain the
// evidence against the nodes. The evidence is then evaluated again.
const promptly = 300 * time.Millisecond

// propose puts a command of the conductor into the log. A leader that has lost its majority
// may still write to its own log, and after an outage of the network that log may be the
// one that prevails. So it declares nobody dead before a majority has answered it.
//
// Expected errors: those of Apply; apierror.NotNow.
func (l *Lead) propose(ctx context.Context, c scheduler.Command) error {
	if c.DeclareDead != nil {
		asking, cancel := context.WithTimeout(ctx, promptly)
		err := l.confirm(asking)
		cancel()
		if err != nil {
			return apierror.New(apierror.NotNow, "who is dead is not known without a majority: %w", err)
		}
	}
	if r := c.Recover; r != nil { // without leases it would fail, again and again
		t, j := l.term(), l.cfg.Scheduler.State().Jobs[r.Job]
		if t != nil && j != nil && !t.contacts.may(j.ID, &j.Spec) {
			return errAway
		}
	}
	return l.Apply(ctx, c)
}

// confirm makes sure that this node still leads the term of its conductor.
func (l *Lead) confirm(ctx context.Context) error {
	number, err := l.cfg.Scheduler.Confirm(ctx)
	if err != nil {
		return err
	}
	if t := l.term(); t == nil || t.number != number {
		return nodeapi.ErrNotLeading
	}
	return nil
}

// Package member makes a node a member of its cluster. It enters the node into the
// log (join.go) and takes it out again (leave.go). It passes what gossip says to the
// conductor, and failures that the daemon sees at other nodes to gossip
// (evidence.go).
package member

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"
	"golang.org/x/sync/errgroup"

	"github.com/lampause/lampause/internal/base/wait"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/internal/idle"
	"github.com/lampause/lampause/lamd/peer/nodeapi"
	"github.com/lampause/lampause/membership"
	"github.com/lampause/lampause/scheduler"
	"github.com/lampause/lampause/scheduler/conduct"
)

// Config is what a Member needs.
type Config struct {
	Join   scheduler.Join // the node's entry in the log
	Gossip membership.Config
	Leader *nodeapi.Leader     // its Peers learn addresses from gossip, and their failures are evidence
	Tell   func(conduct.Event) // of what gossip says

	StepDown func(context.Context) error // has another node lead
	Led      *idle.Lull                  // while it lasts, the log has this life of the node
	Log      zerolog.Logger
}

// Member is one life of a node in its cluster. It is safe for concurrent use.
type Member struct {
	cfg     Config
	gossip  *membership.Cluster
	leaving atomic.Bool // the node is leaving, and does not join again
	once    sync.Once
	left    chan struct{} // closed by once: it has left
}

// New returns a member that the cluster does not know yet. Run must follow.
//
// Expected errors: those of membership.New.
func New(cfg Config) (*Member, error) {
	m := &Member{cfg: cfg, left: make(chan struct{})}
	var err error
	if m.gossip, err = membership.New(cfg.Gossip); err != nil {
		return nil, err
	}
	cfg.Leader.Peers.OnFailure = m.accuse
	return m, nil
}

// Run gossips, and keeps the node in the log, until ctx ends.
//
// Expected errors: *StaleBoot, ErrLeft.
func (m *Member) Run(ctx context.Context) error {
	// The tickers of gossip keep the phase in which they start, and so share their wake-ups with the leases.
	if !wait.Sleep(ctx, wait.UntilTick(nodeapi.LeaseRenew)) {
		return ctx.Err()
	}
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error { return m.gossip.Run(ctx) })
	g.Go(func() error { return m.watch(ctx) })
	g.Go(func() error { return m.join(ctx) })
	g.Go(func() error {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-m.left:
			return ErrLeft
		}
	})
	err := g.Wait()
	if wait.Closed(m.left) {
		return ErrLeft
	}
	return err
}

// watch forwards the events of gossip.
func (m *Member) watch(ctx context.Context) error {
	for {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case e, ok := <-m.gossip.Events():
			if !ok {
				return ctx.Err()
			}
			m.note(e)
		}
	}
}

func (m *Member) note(e membership.Event) {
	m.cfg.Log.Info().Str("kind", string(e.Kind)).Str("member", string(e.Node)).Uint64("member_boot", uint64(e.Boot)).
		Str("source", string(e.Source)).Dur("doubt_ms", e.Doubt).Msg("member")
	if e.Kind == membership.Alive && e.Meta.Addr.IsValid() {
		m.cfg.Leader.Peers.Learn(e.Node, e.Meta.Addr)
	}
	if e.Kind == membership.Left {
		m.cfg.Leader.Peers.Forget(e.Node)
	}
	if ev := eventOf(e); ev != nil {
		m.cfg.Tell(ev)
	}
}

// eventOf translates a change of membership for the conductor.
func eventOf(e membership.Event) conduct.Event {
	ref := scheduler.NodeRef{Node: e.Node, Boot: e.Boot}
	age := float64(e.Doubt) / float64(time.Millisecond)
	switch e.Kind {
	case membership.Alive:
		return conduct.Cleared{Node: ref}
	case membership.Suspect:
		return conduct.Suspect{Node: ref, Source: string(e.Source), AgeMS: age}
	case membership.Left:
		// A node that left in order is not in the log any more, and nothing follows
		// from this.
		return conduct.Evidence{Node: ref, Source: string(e.Source)}
	case membership.Dead:
		return conduct.Evidence{Node: ref, Source: string(e.Source), AgeMS: age, Certain: e.Source == membership.SourceBoot, Final: e.Refuses}
	}
	return nil
}

// Doubts returns gossip's evidence against nodes, as events for a new leader. A verdict
// from a time when no node could reach any other proves nothing. So gossip re-examines the
// nodes that it has considered dead since then and that the log considers alive.
func (m *Member) Doubts(st *scheduler.State) []conduct.Event {
	var out []conduct.Event
	for _, o := range m.gossip.Members() {
		ev, again := doubtOf(o, time.Since(o.Accused), st)
		if again {
			m.gossip.Reconsider(o.Node, o.Boot)
		}
		if ev != nil {
			out = append(out, ev)
		}
	}
	return out
}

// doubtOf returns what a new leader is told of a member, nil for nothing, and whether the
// member has to be examined again.
func doubtOf(o membership.Member, age time.Duration, st *scheduler.State) (ev conduct.Event, again bool) {
	e := membership.Event{Kind: o.State, Node: o.Node, Boot: o.Boot, Source: o.Source, Doubt: age}
	switch {
	case o.State == membership.Alive:
		return nil, false
	case o.State == membership.Dead && o.Alone && o.Source != membership.SourceOperator:
		e.Kind, again = membership.Suspect, st.IsAlive(scheduler.NodeRef{Node: o.Node, Boot: o.Boot})
	}
	return eventOf(e), again
}

// Absent maps every node that gossip knows to true if gossip does not find it alive.
func (m *Member) Absent() map[job.NodeID]bool {
	out := map[job.NodeID]bool{}
	for _, o := range m.gossip.Members() {
		out[o.Node] = o.State != membership.Alive
	}
	return out
}

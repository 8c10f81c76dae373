// Package quorum knows which node leads the cluster, and what the cluster lacks when there
// is no leader. Members of raft learn that from raft; other nodes ask their peers.
package quorum

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/rs/zerolog"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/base/wait"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/internal/idle"
	"github.com/lampause/lampause/lamd/peer/nodeapi"
	"github.com/lampause/lampause/scheduler"
)

// Raft is what this node knows of the members of raft.
type Raft interface {
	Leader() scheduler.Leadership
	Voters() ([]scheduler.Peer, error)
	Silence() time.Duration
}

// Config is what a Quorum needs.
type Config struct {
	Self   job.NodeID
	Raft   Raft
	Leads  func() bool                // this node works as the leader
	Absent func() map[job.NodeID]bool // for every node that gossip knows, whether it is not found alive
	Peers  *nodeapi.Peers
	Led    *idle.Lull // while it lasts, the known leader is answering
	Log    zerolog.Logger

	Changed func() // called when other nodes name another leader; may be nil
}

// Quorum is safe for concurrent use.
type Quorum struct {
	cfg Config

	mu   sync.Mutex // guards below
	last job.NodeID // leader that another node named
	told job.NodeID // the node that named one most recently
}

// New returns a Quorum. Run must follow.
func New(cfg Config) *Quorum { return &Quorum{cfg: cfg} }

// Routes registers what other nodes ask.
func (q *Quorum) Routes(mux *http.ServeMux) {
	mux.HandleFunc("GET /v1/leader", func(w http.ResponseWriter, _ *http.Request) { nodeapi.WriteJSON(w, q.vouched()) })
	mux.HandleFunc("GET /v1/silence", func(w http.ResponseWriter, _ *http.Request) { nodeapi.WriteJSON(w, q.cfg.Raft.Silence()) })
}

// vouched returns the leader that raft names, or else the one that answers this node; "" for none.
func (q *Quorum) vouched() job.NodeID {
	if id := q.cfg.Raft.Leader().Node; id != "" || q.cfg.Led.Age() == 0 {
		return id
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.last
}

// Leader returns the node that leads, as far as this one knows.
func (q *Quorum) Leader() (job.NodeID, bool) {
	switch l := q.cfg.Raft.Leader(); {
	case l.Node == q.cfg.Self:
		return l.Node, q.cfg.Leads() // not before its conductor works
	case l.Node != "":
		return l.Node, true
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	// Other nodes' memory of this node from before a restart does not make it the leader.
	return q.last, q.last != "" && q.last != q.cfg.Self
}

// askEvery is how often a node without word from raft asks around, unless its leader answers.
const askEvery = 500 * time.Millisecond

// askHurried is how many times it does so at the pace of leases when its leader has stopped
// answering: the voters may be electing the next one just then.
const askHurried = 3

// Run asks around until ctx ends.
func (q *Quorum) Run(ctx context.Context) error {
	var id job.NodeID
	for hurry := 0; ctx.Err() == nil; hurry-- {
		delay, doubted := askEvery, job.NodeID("")
		if hurry > 0 {
			delay, doubted = nodeapi.LeaseRenew, id
		}
		id = ""
		if q.cfg.Raft.Leader().Node == "" {
			id = q.ask(ctx, doubted)
		} else {
			delay = wait.UntilTick(delay)
		}
		q.learn(id)
		wait.Sleep(ctx, delay)
		if q.cfg.Led.Rest(ctx) {
			q.cfg.Led.Outlast(ctx)
			hurry = askHurried + 1
		}
	}
	return ctx.Err()
}

// learn records the leader that another node named.
func (q *Quorum) learn(id job.NodeID) {
	q.mu.Lock()
	changed := q.last != id
	q.last = id
	q.mu.Unlock()
	if changed && q.cfg.Changed != nil {
		q.cfg.Changed()
	}
}

// Silence asks a voter for how long it has missed the leader.
func Silence(ctx context.Context, peers *nodeapi.Peers, node job.NodeID) (d time.Duration, err error) {
	err = peers.Call(ctx, node, http.MethodGet, "/v1/silence", nil, &d)
	return d, err
}

// Ask returns the first answer of another node that names a leader, "" without one.
func Ask(ctx context.Context, peers *nodeapi.Peers, self job.NodeID) job.NodeID {
	others := slices.DeleteFunc(peers.Known(), func(n job.NodeID) bool { return n == self })
	id, _ := askEach(ctx, peers, others, len(others))
	return id
}

// unlikelyMax is how many probably absent nodes one pass waits for. Most of a cluster may
// still be without power, and the leader is elected meanwhile.
const unlikelyMax = 2

// A pass asks the first nodes, which vote unless they were replaced, and a few others by chance. If each node
// asked all others while there is no leader, the load could keep the voters from electing one.
const (
	askFirst    = 6
	askByChance = 2
)

// ask is like Ask for some of the nodes. It begins with those that gossip finds alive, except a doubted one.
func (q *Quorum) ask(ctx context.Context, doubted job.NodeID) job.NodeID {
	var likely, unlikely []job.NodeID
	gossip := q.cfg.Absent()
	for _, n := range q.cfg.Peers.Known() {
		switch absent, known := gossip[n]; {
		case n == q.cfg.Self:
		case absent || !known || n == doubted:
			unlikely = append(unlikely, n)
		default:
			likely = append(likely, n)
		}
	}
	slices.SortStableFunc(likely, func(a, b job.NodeID) int { return len(a) - len(b) }) // n2 before n10: the first ones vote
	q.mu.Lock()
	told := q.told
	q.mu.Unlock()
	if i := slices.Index(likely, told); i >= askFirst {
		likely = slices.Insert(slices.Delete(likely, i, i+1), askFirst-1, told)
	}
	first := min(askFirst, len(likely))
	likely = append(likely[:first:first], some(likely[first:], askByChance)...)
	id, by := askEach(ctx, q.cfg.Peers, likely, len(likely))
	if id == "" {
		id, by = askEach(ctx, q.cfg.Peers, some(unlikely, askFirst), unlikelyMax)
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	q.told = cmp.Or(by, told)
	return id
}

// some shuffles nodes, and returns at most n of them.
func some(nodes []job.NodeID, n int) []job.NodeID {
	rand.Shuffle(len(nodes), func(i, j int) { nodes[i], nodes[j] = nodes[j], nodes[i] })
	return nodes[:min(n, len(nodes))]
}

// askEach asks one after the other until a leader is named, or the given number of nodes have not answered.
func askEach(ctx context.Context, peers *nodeapi.Peers, nodes []job.NodeID, silent int) (leader, by job.NodeID) {
	for _, n := range nodes {
		var id job.NodeID
		call, cancel := context.WithTimeout(ctx, nodeapi.LeaseTimeout)
		err := peers.Call(call, n, http.MethodGet, "/v1/leader", nil, &id)
		cancel()
		if err == nil && id != "" {
			return id, n
		}
		if err != nil {
			silent--
		}
		if silent == 0 {
			break
		}
	}
	return "", ""
}

// voters lists the voting nodes, as far as they are known.
func (q *Quorum) voters() []job.NodeID {
	peers, err := q.cfg.Raft.Voters()
	if err != nil {
		q.cfg.Log.Debug().Err(err).Msg("voters not known")
	}
	var out []job.NodeID
	for _, p := range peers {
		out = append(out, p.ID)
	}
	return out
}

// Roles maps nodes to their role in raft, for display.
func (q *Quorum) Roles() map[job.NodeID]string {
	out := map[job.NodeID]string{}
	for _, id := range q.voters() {
		out[id] = "voter"
	}
	if id := q.cfg.Raft.Leader().Node; id != "" {
		out[id] = "leader"
	}
	return out
}

// Lacks reports why there is no leader.
func (q *Quorum) Lacks() error {
	there := map[job.NodeID]bool{}
	for id, absent := range q.cfg.Absent() {
		there[id] = !absent
	}
	there[q.cfg.Self] = true
	return lacks(q.voters(), there)
}

// lacks says what a cluster without a leader lacks: more than half of its voters must be
// present.
func lacks(voters []job.NodeID, there map[job.NodeID]bool) error {
	var missing []string
	for _, v := range voters {
		if !there[v] {
			missing = append(missing, string(v))
		}
	}
	if len(voters) == 0 {
		return apierror.New(apierror.Unavailable, "nobody leads the cluster, as far as this node knows")
	}
	need := len(voters)/2 + 1
	if len(voters)-len(missing) >= need {
		return apierror.New(apierror.Unavailable, "nobody leads the cluster: a leader is being elected")
	}
	return &apierror.Error{
		Code: apierror.Unavailable, Exit: job.ExitNoNodes, Tell: true,
		Text: fmt.Sprintf("nobody leads the cluster: no answer from %s, and %d of the %d voting nodes are needed",
			strings.Join(missing, ", "), need, len(voters)),
	}
}

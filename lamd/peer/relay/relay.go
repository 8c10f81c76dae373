// Package relay sends requests to many nodes along a tree, whose root is the sender: each
// node passes the message on to its children, does its own part, and answers for all behind
// it. What is the same for all nodes is in the message once (package treeload). A node that does not
// take the message is skipped (link.go).
//
// Few nodes are asked directly, all at once; Wide reports whether there are enough for a
// tree.
package relay

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/peer/nodeapi"
	"github.com/lampause/lampause/lamd/peer/treeload"
	"github.com/lampause/lampause/membership/tree"
)

// asksKind is the kind of messages that carry what nodes are asked for.
const asksKind = "ops"

// Perform does what this node is asked for; body is what the kind says. A failed request
// may have a reply, too.
type Perform func(ctx context.Context, kind nodeapi.Kind, id job.PodID, body json.RawMessage) (reply any, err error)

// Relay is a node of such trees. It is safe for concurrent use and keeps no state
// but the number and the lists of the last message.
type Relay struct {
	self    job.NodeID
	arity   int // more nodes than that are worth a tree; 0 = tree.Arity
	perform Perform
	link    link
	log     zerolog.Logger
	last    atomic.Uint64
	packer  treeload.Packer
}

// link takes a message to another node, where Relay.pass works on it, and returns
// what that gathered. Errors mean that the node was not reached.
type link interface {
	send(ctx context.Context, to job.NodeID, in request) (tree.Reply, error)
}

// New returns the relay of node self, which does its own part with perform.
func New(self job.NodeID, perform Perform, peers *nodeapi.Peers, log zerolog.Logger) *Relay {
	return &Relay{self: self, perform: perform, link: &httpLink{peers: peers}, log: log}
}

// Routes registers what other nodes send.
func (r *Relay) Routes(mux *http.ServeMux) { mux.HandleFunc("POST /v1/tree", r.serve) }

// request is the body of POST /v1/tree. Nodes share no clock: the time that is left
// travels as a duration and shrinks a little at every hop.
type request struct {
	Message   tree.Message `json:"message"`
	TimeoutMS int64        `json:"timeout_ms"`
}

// trip is what asks that travel together have in common.
type trip struct {
	job     job.ID
	kind    nodeapi.Kind
	step    string
	timeout time.Duration
}

func tripOf(a nodeapi.Ask) trip { return trip{a.Pod.Job, a.Kind, a.Step, a.Timeout} }

// Wide returns groups of asks that are worth a tree, as indexes into asks. The
// others are better sent directly.
func (r *Relay) Wide(asks []nodeapi.Ask) [][]int {
	groups := map[trip][]int{}
	on := map[trip]map[job.NodeID]bool{}
	var order []trip
	for i, a := range asks {
		t := tripOf(a)
		if on[t] == nil {
			on[t] = map[job.NodeID]bool{}
			order = append(order, t)
		}
		groups[t] = append(groups[t], i)
		on[t][a.Node] = true
	}
	var out [][]int
	for _, t := range order {
		if len(on[t]) > r.Width() {
			out = append(out, groups[t])
		}
	}
	return out
}

// Width is the number of nodes up to which all are asked directly.
func (r *Relay) Width() int { return cmp.Or(r.arity, tree.Arity) }

// Call sends a group that Wide made, and returns the outcome of each ask, in their order.
// It returns when the last node has answered or was given up, at the latest when the asks'
// time is over.
func (r *Relay) Call(ctx context.Context, asks []nodeapi.Ask) []nodeapi.Done {
	start := time.Now()
	ctx, cancel := context.WithTimeout(ctx, asks[0].Timeout)
	defer cancel()
	reply, err := r.broadcast(ctx, asks)
	answered := map[uint64]nodeapi.Done{}
	for node, a := range reply.Answers {
		all, derr := donesOf(a)
		if derr != nil {
			r.log.Error().Err(derr).Str("to", string(node)).Msg("answer through the tree")
		}
		for _, d := range all {
			answered[d.Ref] = d
		}
	}
	out := make([]nodeapi.Done, len(asks))
	for i, ask := range asks {
		d, ok := answered[ask.Ref]
		if !ok {
			text := fmt.Sprintf("node %s was not reached through the tree", ask.Node)
			if err != nil {
				text = err.Error()
			}
			d = nodeapi.Done{Ref: ask.Ref, Failure: &apierror.Error{Code: apierror.Unavailable, Text: text}}
		}
		out[i] = d
	}
	r.log.Debug().Err(err).Uint64("job", uint64(asks[0].Pod.Job)).Str("kind", string(asks[0].Kind)).Str("op", asks[0].Step).
		Int("parts", len(asks)).Int("answered", len(answered)).
		Int("missing", len(reply.Missing)).Dur("dur_ms", time.Since(start)).Msg("went through the tree")
	return out
}

// broadcast sends what is asked along the tree of the nodes, this one first.
func (r *Relay) broadcast(ctx context.Context, asks []nodeapi.Ask) (tree.Reply, error) {
	nodes := []job.NodeID{r.self}
	for _, a := range asks {
		if a.Node != r.self {
			nodes = append(nodes, a.Node)
		}
	}
	slices.Sort(nodes[1:])
	nodes = slices.Compact(nodes)
	payload, err := r.packer.Pack(asks)
	if err != nil {
		return tree.Reply{}, err
	}
	v := tree.View{Nodes: nodes, Arity: r.Width()}
	return tree.Broadcast(ctx, r.hop(payload), r.own, v, r.self, r.last.Add(1), asksKind, payload)
}

// pass works on a message of another node: it does this node's part, passes the
// message on, and gathers the answers.
func (r *Relay) pass(ctx context.Context, in request) (tree.Reply, error) {
	ctx, cancel := context.WithTimeout(ctx, time.Duration(in.TimeoutMS)*time.Millisecond)
	defer cancel()
	return tree.Relay(ctx, r.hop(in.Message.Payload), r.own, r.self, in.Message)
}

// hopReserve is how much earlier a node's subtree must have answered than the
// node itself, so that what it gathered still arrives when one of them hangs. A
// hop takes a tenth of the time that is left at most.
const hopReserve = 200 * time.Millisecond

// hop passes one message on. It decodes the payload once for all children.
type hop struct {
	*Relay
	load func() (*treeload.Load, error)
}

func (r *Relay) hop(payload json.RawMessage) hop {
	return hop{r, sync.OnceValues(func() (*treeload.Load, error) { return treeload.Decode(payload) })}
}

// Send implements tree.Sender. The receiver gets only what its interval needs.
func (r *Relay) Send(ctx context.Context, to job.NodeID, m tree.Message) (tree.Reply, error) {
	return r.hop(m.Payload).Send(ctx, to, m)
}

// Send implements tree.Sender.
func (r hop) Send(ctx context.Context, to job.NodeID, m tree.Message) (tree.Reply, error) {
	if err := ctx.Err(); err != nil {
		return tree.Reply{}, err
	}
	at, ok := ctx.Deadline()
	if !ok {
		return tree.Reply{}, fmt.Errorf("message of the tree to %s without a deadline", to)
	}
	left := time.Until(at)
	left -= min(hopReserve, left/10)
	l, err := r.load()
	if err == nil {
		m, err = l.Narrow(m)
	}
	if err != nil {
		return tree.Reply{}, err
	}
	reply, err := r.link.send(ctx, to, request{Message: m, TimeoutMS: left.Milliseconds()})
	if err != nil {
		r.log.Debug().Err(err).Str("to", string(to)).Msg("node not reached through the tree")
	}
	return reply, err
}

// own is the handler of messages: what this node is asked for, in parallel.
func (r *Relay) own(ctx context.Context, m tree.Message) (json.RawMessage, error) {
	if m.Kind != asksKind {
		return nil, fmt.Errorf("message of kind %q", m.Kind)
	}
	parts, err := treeload.Unpack(m.Payload, r.self)
	if err != nil {
		return nil, err
	}
	out := make([]nodeapi.Done, len(parts))
	nodeapi.AtMost(-1, len(parts), func(i int) { out[i] = r.do(ctx, parts[i]) })
	return json.Marshal(out)
}

func (r *Relay) do(ctx context.Context, p treeload.Part) nodeapi.Done {
	reply, err := r.perform(ctx, p.Kind, p.Pod, p.Body)
	d := nodeapi.Done{Ref: p.Ref, Failure: travelling(err)}
	if reply != nil {
		if d.Reply, err = json.Marshal(reply); err != nil {
			d.Failure = travelling(fmt.Errorf("encode answer: %w", err))
		}
	}
	return d
}

// travelling returns the error of a part in the form that is sent, nil for none.
func travelling(err error) *apierror.Error {
	if err == nil {
		return nil
	}
	e := *apierror.Of(err)
	e.Text = err.Error()
	if apierror.CodeOf(err) == "" && (errors.Is(err, context.DeadlineExceeded) || errors.Is(err, context.Canceled)) {
		e.Code = apierror.Unavailable // as a request whose time is over
	}
	return &e
}

// donesOf decodes one node's answer.
func donesOf(a tree.Answer) ([]nodeapi.Done, error) {
	if a.Error != "" {
		return nil, fmt.Errorf("node refused the message: %s", a.Error)
	}
	var out []nodeapi.Done
	if err := json.Unmarshal(a.Payload, &out); err != nil {
		return nil, fmt.Errorf("malformed answer: %w", err)
	}
	return out, nil
}

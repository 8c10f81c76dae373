package relay

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/netip"
	"slices"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/rs/zerolog"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/api/podapi"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/lamdtest"
	"github.com/lampause/lampause/lamd/peer/nodeapi"
	"github.com/lampause/lampause/lamd/peer/treeload"
	"github.com/lampause/lampause/membership/tree"
	"github.com/lampause/lampause/test/faketime"
)

// forest is nodes in memory, each with a pod of job 7. What a node does other
// than answering with its name is found by its name; it is not changed while
// messages travel.
type forest struct {
	all    map[job.NodeID]*Relay
	dead   map[job.NodeID]bool
	phases map[job.NodeID]func(context.Context) (any, error)

	mu    sync.Mutex // guards below
	asked map[job.NodeID]int
	heard map[job.NodeID]int // largest number of parts in a message
	bytes int                // of all messages
}

// member is one node's link and performer.
type member struct {
	f  *forest
	id job.NodeID
}

var errNobody = errors.New("nobody there")

func (m member) send(ctx context.Context, to job.NodeID, in request) (tree.Reply, error) {
	if m.f.dead[to] {
		return tree.Reply{}, errNobody
	}
	var l treeload.Load
	if err := json.Unmarshal(in.Message.Payload, &l); err != nil {
		return tree.Reply{}, err
	}
	sent, err := json.Marshal(in)
	if err != nil {
		return tree.Reply{}, err
	}
	m.f.mu.Lock()
	m.f.bytes += len(sent)
	m.f.heard[to] = max(m.f.heard[to], len(l.Parts))
	m.f.mu.Unlock()
	return m.f.all[to].pass(ctx, in)
}

func (m member) perform(ctx context.Context, kind nodeapi.Kind, id job.PodID, body json.RawMessage) (any, error) {
	m.f.mu.Lock()
	m.f.asked[m.id]++
	m.f.mu.Unlock()
	var in podapi.PhaseRequest
	if err := json.Unmarshal(body, &in); err != nil || kind != nodeapi.Phase || id.Job != 7 || in.Op != podapi.OpFreeze {
		return nil, apierror.New(apierror.NoSuch, "no such pod")
	}
	if do := m.f.phases[m.id]; do != nil {
		return do(ctx)
	}
	return &podapi.PhaseReply{Backing: string(m.id)}, nil
}

func nodeName(i int) job.NodeID { return job.NodeID(fmt.Sprintf("n%02d", i)) }

func newForest(n, arity int, log zerolog.Logger) *forest {
	f := &forest{
		all: map[job.NodeID]*Relay{}, dead: map[job.NodeID]bool{}, asked: map[job.NodeID]int{}, heard: map[job.NodeID]int{},
		phases: map[job.NodeID]func(context.Context) (any, error){},
	}
	for i := range n {
		m := member{f, nodeName(i)}
		f.all[m.id] = &Relay{self: m.id, arity: arity, perform: m.perform, link: m, log: log}
	}
	return f
}

// freezes asks every node for a freeze, Ref 100 and up.
func freezes(n int, timeout time.Duration) []nodeapi.Ask {
	var out []nodeapi.Ask
	for i := range n {
		out = append(out, nodeapi.Ask{
			Ref: uint64(100 + i), Pod: job.PodID{Job: 7, Pod: job.PodIndex(i)}, Node: nodeName(i), Timeout: timeout, Kind: nodeapi.Phase, Step: string(podapi.OpFreeze),
			Body: podapi.PhaseRequest{Op: podapi.OpFreeze, Epoch: 3},
		})
	}
	return out
}

// outcomes checks that every ask has its own answer, and returns the failures by
// node. A success must be the node's own.
func outcomes(t *testing.T, asks []nodeapi.Ask, dones []nodeapi.Done) map[job.NodeID]*apierror.Error {
	t.Helper()
	if len(dones) != len(asks) {
		t.Fatalf("%d answers to %d asks", len(dones), len(asks))
	}
	out := map[job.NodeID]*apierror.Error{}
	for i, a := range asks {
		d := dones[i]
		if d.Ref != a.Ref {
			t.Errorf("answer %d to %d", d.Ref, a.Ref)
		}
		var r podapi.PhaseReply
		if d.Failure == nil && (json.Unmarshal(d.Reply, &r) != nil || r.Backing != string(a.Node)) {
			t.Errorf("%s got the answer %s", a.Node, d.Reply)
		}
		out[a.Node] = d.Failure
	}
	return out
}

// TestATroubledForest: forty nodes, two children each; some are dead,
// some refuse, one has lost its pod, two do not finish in time.
func TestATroubledForest(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		f := newForest(40, 2, lamdtest.Log(t))
		root := nodeName(20)
		shape, ok := tree.New(tree.View{Nodes: append([]job.NodeID{root}, namesBut(40, root)...), Arity: 2}, root)
		if !ok {
			t.Fatal("no tree")
		}
		kids := shape.Children(root)
		inner, grand := kids[0], shape.Children(kids[0])[0]
		slow := shape.Children(kids[1])[0]
		want := map[job.NodeID]apierror.Code{
			inner: apierror.Unavailable, grand: apierror.Unavailable, slow: apierror.Unavailable, "n39": apierror.Unavailable,
			"n05": apierror.Refused, "n06": apierror.NotNow, "n07": apierror.NoSuch,
		}
		f.dead[inner], f.dead[grand] = true, true
		hang := func(ctx context.Context) (any, error) {
			<-ctx.Done()
			return nil, ctx.Err()
		}
		f.phases[slow], f.phases["n39"] = hang, hang
		f.phases["n05"] = func(context.Context) (any, error) {
			return &podapi.PhaseReply{}, apierror.New(apierror.Refused, "stale")
		}
		f.phases["n06"] = func(context.Context) (any, error) {
			return &podapi.PhaseReply{}, apierror.New(apierror.NotNow, "connecting")
		}
		f.phases["n07"] = func(context.Context) (any, error) {
			return nil, apierror.New(apierror.NoSuch, "no pod")
		}
		if len(want) != 7 {
			t.Fatalf("the roles overlap: %v", want)
		}
		calls := freezes(40, 5*time.Second)
		start := time.Now()
		for node, got := range outcomes(t, calls, f.all[root].Call(t.Context(), calls)) {
			if kind := want[node]; (kind == "") != (got == nil) || got != nil && got.Code != kind {
				t.Errorf("%s: %+v, want %q", node, got, kind)
			}
		}
		if d := time.Since(start); d > 5*time.Second {
			t.Errorf("took %v, longer than the calls' time", d)
		}
		for id, n := range f.asked {
			if n != 1 {
				t.Errorf("%s was asked %d times", id, n)
			}
		}
		if len(f.asked) != 38 {
			t.Errorf("%d nodes asked, want all but two dead", len(f.asked))
		}
		for id, n := range f.heard {
			if n >= 39 {
				t.Errorf("%s got the parts of %d nodes", id, n)
			}
		}
	})
}

func namesBut(n int, not job.NodeID) []job.NodeID {
	var out []job.NodeID
	for i := range n {
		if id := nodeName(i); id != not {
			out = append(out, id)
		}
	}
	return out
}

// TestWithoutTheRoot: the leader need not be a node of the job.
func TestWithoutTheRoot(t *testing.T) {
	f := newForest(20, 2, lamdtest.Log(t))
	calls := freezes(20, lamdtest.Patience)[1:]
	for node, got := range outcomes(t, calls, f.all["n00"].Call(lamdtest.Context(t), calls)) {
		if got != nil {
			t.Errorf("%s: %+v", node, got)
		}
	}
	if f.asked["n00"] != 0 {
		t.Error("the leader was asked")
	}
}

func TestEndsWithItsCaller(t *testing.T) {
	f := newForest(20, 2, lamdtest.Log(t))
	for id := range f.all {
		f.phases[id] = func(ctx context.Context) (any, error) {
			<-ctx.Done()
			return nil, ctx.Err()
		}
	}
	ctx, cancel := context.WithCancel(lamdtest.Context(t))
	cancel()
	calls := freezes(20, lamdtest.Patience)
	for node, got := range outcomes(t, calls, f.all["n00"].Call(ctx, calls)) {
		if got == nil || got.Code != apierror.Unavailable {
			t.Errorf("%s: %+v", node, got)
		}
	}
}

// TestWide: only what is alike, and goes to more nodes than one asks by itself, is
// worth a tree.
func TestWide(t *testing.T) {
	of := func(step string, n int) []nodeapi.Ask {
		out := freezes(n, time.Second)
		for i := range out {
			out[i].Step = step
		}
		return out
	}
	sameNode := freezes(17, time.Second)
	for i := range sameNode {
		sameNode[i].Node, sameNode[i].Pod.Job = "n00", 8
	}
	for name, c := range map[string]struct {
		arity int
		asks  []nodeapi.Ask
		sizes []int
	}{
		"nothing":         {0, nil, nil},
		"sixteen":         {0, of("a", 16), nil},
		"seventeen":       {0, of("a", 17), []int{17}},
		"small arity":     {2, of("a", 3), []int{3}},
		"different steps": {0, append(of("a", 12), of("b", 12)...), nil},
		"two groups":      {0, append(of("a", 17), of("b", 18)...), []int{17, 18}},
		"one node":        {0, sameNode, nil},
		"two jobs":        {0, append(of("a", 17), sameNode...), []int{17}},
	} {
		var sizes []int
		for _, g := range (&Relay{arity: c.arity}).Wide(c.asks) {
			sizes = append(sizes, len(g))
			for _, i := range g {
				if tripOf(c.asks[i]) != tripOf(c.asks[g[0]]) {
					t.Errorf("%s: %+v travels with %+v", name, c.asks[i], c.asks[g[0]])
				}
			}
		}
		if !slices.Equal(sizes, c.sizes) {
			t.Errorf("%s: groups of %v, want %v", name, sizes, c.sizes)
		}
	}
}

// TestTreeOverHTTP: a node that nobody listens on and one that hangs without
// taking the message are passed over; what is behind them is reached.
func TestTreeOverHTTP(t *testing.T) {
	f := newForest(12, 2, lamdtest.Log(t))
	shape, _ := tree.New(tree.View{Nodes: append([]job.NodeID{"n00"}, namesBut(12, "n00")...), Arity: 2}, "n00")
	kids := shape.Children("n00")
	hung, dead := kids[0], kids[1]
	overdue := make(chan time.Time)
	all := lamdtest.Nodes{}
	for id, r := range f.all {
		mux := http.NewServeMux()
		mux.HandleFunc("POST /v1/tree", r.serve)
		all[id] = mux
	}
	all[dead] = nil
	all[hung] = http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		var in request
		if err := nodeapi.ReadJSON(r, &in); err != nil {
			t.Error(err)
		}
		close(overdue)
		<-r.Context().Done()
	})
	p := lamdtest.Peers(t, all)
	for _, r := range f.all {
		r.link = &httpLink{peers: p, overdue: func(to job.NodeID) <-chan time.Time {
			if to == hung {
				return overdue
			}
			return nil
		}}
	}
	f.phases["n05"] = func(context.Context) (any, error) {
		return &podapi.PhaseReply{}, apierror.New(apierror.Refused, "stale")
	}
	calls := freezes(12, lamdtest.Patience)
	for node, got := range outcomes(t, calls, f.all["n00"].Call(lamdtest.Context(t), calls)) {
		var kind apierror.Code
		switch node {
		case hung, dead:
			kind = apierror.Unavailable
		case "n05":
			kind = apierror.Refused
		}
		if (kind == "") != (got == nil) || got != nil && got.Code != kind {
			t.Errorf("%s: %+v, want %q", node, got, kind)
		}
	}
}

func TestTreeRefusesWhatIsNotForIt(t *testing.T) {
	f := newForest(2, 2, lamdtest.Log(t))
	mux := http.NewServeMux()
	mux.HandleFunc("POST /v1/tree", f.all["n01"].serve)
	h := &httpLink{peers: lamdtest.Peers(t, lamdtest.Nodes{"n01": mux})}
	for name, m := range map[string]tree.Message{
		"stranger": {Root: "n00", View: tree.View{Nodes: []job.NodeID{"n00", "n02"}}, Lo: 1, Hi: 2, Kind: asksKind},
		"empty":    {},
	} {
		if r, err := h.send(lamdtest.Context(t), "n01", request{Message: m, TimeoutMS: 1000}); err == nil {
			t.Errorf("%s: %+v", name, r)
		}
	}
	m := tree.Message{Root: "n00", View: tree.View{Nodes: []job.NodeID{"n00", "n01"}}, Lo: 1, Hi: 2, Kind: "gossip"}
	r, err := h.send(lamdtest.Context(t), "n01", request{Message: m, TimeoutMS: lamdtest.Patience.Milliseconds()})
	if err != nil || r.Answers["n01"].Error == "" {
		t.Errorf("%+v, %v", r, err)
	}
}

// TestCommonPartsTravelOnce: requests come out as they went in, and what all
// pods are told alike does not multiply.
func TestCommonPartsTravelOnce(t *testing.T) {
	asks := freezes(20, time.Second)
	want := make([]podapi.PhaseRequest, len(asks))
	for i := range asks {
		r := podapi.PhaseRequest{Op: podapi.OpFreeze, Lost: []job.PodIndex{3}, Claim: strconv.Itoa(i)}
		for p := range 20 {
			r.Book = append(r.Book, job.PodAddress{Pod: job.PodIndex(p), MAC: "02:00:00:00:00:01"})
		}
		if i == 7 {
			r.Book = r.Book[1:] // not as the others
		}
		want[i], asks[i].Body = r, r
	}
	payload, err := new(treeload.Packer).Pack(asks)
	if err != nil {
		t.Fatal(err)
	}
	m := tree.Message{Root: "n00", View: tree.View{Nodes: append([]job.NodeID{"n00"}, namesBut(20, "n00")...)}, Lo: 5, Hi: 9, Payload: payload}
	l, err := treeload.Decode(payload)
	if err == nil {
		m, err = l.Narrow(m)
	}
	if err != nil {
		t.Fatal(err)
	}
	for i, a := range asks {
		parts, err := treeload.Unpack(m.Payload, a.Node)
		if err != nil {
			t.Fatal(err)
		}
		if i < 5 || i >= 9 {
			if len(parts) != 0 {
				t.Errorf("%s is outside and has %d parts", a.Node, len(parts))
			}
			continue
		}
		var got podapi.PhaseRequest
		if len(parts) != 1 || parts[0].Ref != a.Ref || parts[0].Pod != a.Pod || parts[0].Kind != nodeapi.Phase || json.Unmarshal(parts[0].Body, &got) != nil {
			t.Fatalf("%s: %+v", a.Node, parts)
		}
		if d := cmp.Diff(want[i], got, cmp.Comparer(func(a, b netip.Addr) bool { return a == b })); d != "" {
			t.Errorf("%s (-want +got):\n%s", a.Node, d)
		}
	}
	if n := bytes.Count(payload, []byte(`"mac"`)); n != 39 {
		t.Errorf("%d addresses, want the common ones and those of the odd pod", n)
	}
}

package quorum

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/base/wait"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/internal/idle"
	"github.com/lampause/lampause/lamd/lamdtest"
	"github.com/lampause/lampause/lamd/peer/nodeapi"
	"github.com/lampause/lampause/scheduler"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// raft is what a node knows of raft.
type raft struct {
	leader job.NodeID
	voters []scheduler.Peer
}

func (r raft) Leader() scheduler.Leadership      { return scheduler.Leadership{Node: r.leader} }
func (r raft) Voters() ([]scheduler.Peer, error) { return r.voters, nil }
func (r raft) Silence() time.Duration            { return 2 * time.Second }

// A node that raft does not tell asks the others, until one names a leader.
func TestAsksAround(t *testing.T) {
	says := func(id job.NodeID) http.Handler {
		return http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { nodeapi.WriteJSON(w, id) })
	}
	broken := http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { apierror.Write(w, errors.New("no")) })
	q := New(Config{
		Self: "n1", Raft: raft{}, Absent: func() map[job.NodeID]bool { return map[job.NodeID]bool{"n2": false, "n3": false, "n4": false} },
		Peers: lamdtest.Peers(t, lamdtest.Nodes{"n1": says("n1"), "n2": nil, "n3": broken, "n4": says(""), "n5": says("n9")}),
	})
	ctx, cancel := context.WithCancel(lamdtest.Context(t))
	done := make(chan error, 1)
	go func() { done <- q.Run(ctx) }()
	lamdtest.Eventually(t, "found", func() bool { id, ok := q.Leader(); return ok && id == "n9" })
	cancel()
	if err := <-done; !errors.Is(err, context.Canceled) {
		t.Errorf("ended with %v", err)
	}
}

// While a cluster boots, most nodes have no power and nobody leads yet. A round that waited
// for each of them would hear of the leader half a minute late.
func TestAsksFewThatAreNotThere(t *testing.T) {
	var asked atomic.Int64
	nodes := lamdtest.Nodes{}
	for i := range 10 {
		nodes[job.NodeID(fmt.Sprint("n", i))] = http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			asked.Add(1)
			apierror.Write(w, errors.New("no"))
		})
	}
	q := New(Config{Self: "n1", Peers: lamdtest.Peers(t, nodes), Absent: func() map[job.NodeID]bool { return map[job.NodeID]bool{"n2": false} }})
	if id := q.ask(lamdtest.Context(t), ""); id != "" || asked.Load() > 1+unlikelyMax {
		t.Errorf("%q after %d questions", id, asked.Load())
	}
}

// A node asks nobody while its leader answers, and finds the next one when that ends.
func TestAsksWhenTheLeaderIsSilent(t *testing.T) {
	leader := lamdtest.Leading("n2")
	var led idle.Lull
	led.Set(true)
	q := New(Config{
		Self: "n1", Raft: raft{}, Led: &led, Absent: func() map[job.NodeID]bool { return nil },
		Peers: lamdtest.Peers(t, lamdtest.Nodes{"n3": http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			id, _ := leader.Who()
			nodeapi.WriteJSON(w, id)
		})}),
	})
	ctx, cancel := context.WithCancel(lamdtest.Context(t))
	var running sync.WaitGroup
	defer running.Wait()
	defer cancel()
	running.Go(func() { _ = q.Run(ctx) }) // ends with ctx
	lamdtest.Eventually(t, "the first", func() bool { id, _ := q.Leader(); return id == "n2" })
	leader.Name("n3")
	wait.Sleep(ctx, 2*askEvery)
	if id, _ := q.Leader(); id != "n2" {
		t.Errorf("it has asked, and heard of %q", id)
	}
	led.Set(false)
	lamdtest.Eventually(t, "the next", func() bool { id, _ := q.Leader(); return id == "n3" })
}

// Voters ask each other for how long they have missed the leader.
func TestSilence(t *testing.T) {
	mux := http.NewServeMux()
	New(Config{Raft: raft{}}).Routes(mux)
	d, err := Silence(lamdtest.Context(t), lamdtest.Peers(t, lamdtest.Nodes{"n2": mux}), "n2")
	if err != nil || d != 2*time.Second {
		t.Errorf("%v, %v", d, err)
	}
}

func TestLeader(t *testing.T) {
	for name, c := range map[string]struct {
		raft, last job.NodeID
		works      bool
		want       job.NodeID // "" for none
	}{
		"nobody":                     {},
		"another":                    {raft: "n2", want: "n2"},
		"this one":                   {raft: "n1", works: true, want: "n1"},
		"this one, not ready":        {raft: "n1"},
		"heard of":                   {last: "n3", want: "n3"},
		"raft knows better":          {raft: "n2", last: "n3", want: "n2"},
		"this one, before a restart": {last: "n1"},
	} {
		q := New(Config{Self: "n1", Raft: raft{leader: c.raft}, Leads: func() bool { return c.works }})
		q.last = c.last
		if got, ok := q.Leader(); ok != (c.want != "") || ok && got != c.want {
			t.Errorf("%s: %q, %v", name, got, ok)
		}
	}
}

// TestLacks: gossip is asked for the others, and for this node nobody.
func TestLacks(t *testing.T) {
	q := New(Config{
		Self: "n1", Raft: raft{voters: []scheduler.Peer{{ID: "n1"}, {ID: "n2"}, {ID: "n3"}}},
		Absent: func() map[job.NodeID]bool { return map[job.NodeID]bool{"n1": true, "n2": true} },
	})
	if err := q.Lacks(); !strings.Contains(err.Error(), "no answer from n2, n3,") {
		t.Error(err)
	}
}

func TestNobodyLeads(t *testing.T) {
	voters := []job.NodeID{"n1", "n2", "n3"}
	for want, there := range map[string]map[job.NodeID]bool{
		"no answer from n2, n3, and 2 of the 3 voting nodes are needed": {"n1": true, "n4": true},
		"a leader is being elected":                                     {"n1": true, "n3": true},
	} {
		var e *apierror.Error
		if err := lacks(voters, there); !errors.As(err, &e) || !strings.HasSuffix(e.Text, want) || e.Tell != !there["n3"] {
			t.Errorf("%v: %+v", there, err)
		}
	}
}

// Without a leader a node asks as few others in a large cluster as in a smaller one. Yet it finds the only
// node that knows, and then keeps asking that one.
func TestAsksFewOfMany(t *testing.T) {
	for _, size := range []int{12, 48} {
		var asked atomic.Int64
		var elected atomic.Bool
		nodes, gossip := lamdtest.Nodes{}, map[job.NodeID]bool{}
		for i := 1; i <= size; i++ {
			id := job.NodeID(fmt.Sprint("n", i))
			gossip[id], nodes[id] = false, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
				var leader job.NodeID
				if asked.Add(1); i == size && elected.Load() {
					leader = id
				}
				nodeapi.WriteJSON(w, leader)
			})
		}
		q := New(Config{Self: "n1", Peers: lamdtest.Peers(t, nodes), Absent: func() map[job.NodeID]bool { return gossip }})
		ctx := lamdtest.Context(t)
		if id := q.ask(ctx, ""); id != "" || asked.Load() != askFirst+askByChance {
			t.Errorf("%d nodes: %q after %d questions", size, id, asked.Load())
		}
		elected.Store(true)
		for q.ask(ctx, "") == "" && ctx.Err() == nil {
			asked.Store(0)
		}
		for range 3 {
			if q.ask(ctx, "") == "" {
				t.Errorf("%d nodes: the leader was not found again", size)
			}
		}
	}
}

// A node that does not vote passes on its leader only while that answers.
func TestVouchesForALeaderThatAnswers(t *testing.T) {
	var led idle.Lull
	q := New(Config{Self: "n9", Raft: raft{}, Led: &led})
	q.last = "n1"
	silent := q.vouched()
	if led.Set(true); silent != "" || q.vouched() != "n1" {
		t.Errorf("it names %q while the leader is silent, and %q while it answers", silent, q.vouched())
	}
}

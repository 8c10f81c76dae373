package member

import (
	"errors"
	"net/http"
	"net/netip"
	"sync/atomic"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/google/go-cmp/cmp"
	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/lamdtest"
	"github.com/lampause/lampause/lamd/peer/nodeapi"
	"github.com/lampause/lampause/membership"
	"github.com/lampause/lampause/scheduler"
	"github.com/lampause/lampause/scheduler/conduct"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func TestEventOf(t *testing.T) {
	ref := scheduler.NodeRef{Node: "n2", Boot: 3}
	for _, c := range []struct {
		e    membership.Event
		want conduct.Event
	}{
		{membership.Event{Kind: membership.Alive}, conduct.Cleared{Node: ref}},
		{membership.Event{Kind: membership.Suspect, Source: "gossip", Doubt: 1500 * time.Microsecond}, conduct.Suspect{Node: ref, Source: "gossip", AgeMS: 1.5}},
		{membership.Event{Kind: membership.Dead, Source: membership.SourceGossip}, conduct.Evidence{Node: ref, Source: string(membership.SourceGossip)}},
		{membership.Event{Kind: membership.Dead, Source: membership.SourceBoot}, conduct.Evidence{Node: ref, Source: string(membership.SourceBoot), Certain: true}},
		{membership.Event{Kind: "other"}, nil},
	} {
		c.e.Node, c.e.Boot = "n2", 3
		if diff := cmp.Diff(c.want, eventOf(c.e)); diff != "" {
			t.Errorf("%s: %s", c.e.Kind, diff)
		}
	}
}

// A new leader takes over no verdict of an outage, but for a person's.
func TestDoubtOf(t *testing.T) {
	st := &scheduler.State{Nodes: map[job.NodeID]scheduler.Node{"n2": {ID: "n2", State: scheduler.Alive, Boot: 3}}}
	ref := scheduler.NodeRef{Node: "n2", Boot: 3}
	for _, c := range []struct {
		state  membership.Kind
		source membership.Source
		boot   job.Boot
		alone  bool
		want   conduct.Event
		again  bool
	}{
		{membership.Alive, membership.SourceGossip, 3, false, nil, false},
		{membership.Suspect, membership.SourceReset, 3, false, conduct.Suspect{Node: ref, Source: "reset", AgeMS: 2000}, false},
		{membership.Dead, membership.SourceGossip, 3, false, conduct.Evidence{Node: ref, Source: "gossip", AgeMS: 2000}, false},
		{membership.Dead, membership.SourceGossip, 3, true, conduct.Suspect{Node: ref, Source: "gossip", AgeMS: 2000}, true},
		{membership.Dead, membership.SourceGossip, 2, true, conduct.Suspect{Node: scheduler.NodeRef{Node: "n2", Boot: 2}, Source: "gossip", AgeMS: 2000}, false},
		{membership.Dead, membership.SourceOperator, 3, true, conduct.Evidence{Node: ref, Source: "operator", AgeMS: 2000}, false},
		{membership.Left, membership.SourceGossip, 3, false, conduct.Evidence{Node: ref, Source: "gossip"}, false},
	} {
		o := membership.Member{Meta: membership.Meta{Node: "n2", Boot: c.boot}, State: c.state, Source: c.source, Alone: c.alone}
		ev, again := doubtOf(o, 2*time.Second, st)
		if diff := cmp.Diff(c.want, ev); diff != "" || again != c.again {
			t.Errorf("%s by %s, boot %d: examined again: %t\n%s", c.state, c.source, c.boot, again, diff)
		}
	}
}

// joining is a member that asks a leader with this handler.
func joining(t *testing.T, h http.HandlerFunc) *Member {
	t.Helper()
	mux := http.NewServeMux()
	mux.HandleFunc("POST /v1/join", h)
	mux.HandleFunc("POST /v1/leave", h)
	mux.HandleFunc("POST /v1/anew", h)
	peers := lamdtest.Peers(t, lamdtest.Nodes{"n2": mux})
	m, err := New(Config{
		Join: scheduler.Join{Node: "n1", Addr: "10.77.0.11", Boot: 2},
		Gossip: membership.Config{
			Node: "n1", Boot: 2, Session: 1, Role: membership.RoleCompute, Slots: 1,
			Addr: netip.MustParseAddr("127.0.0.1"), Port: 7946, HTTPPort: nodeapi.Port, Log: lamdtest.Log(t),
		},
		Leader: &nodeapi.Leader{Who: lamdtest.Leading("n2").Who, Peers: peers},
		Log:    lamdtest.Log(t),
	})
	if err != nil {
		t.Fatal(err)
	}
	return m
}

func TestJoinOfALifeThatWasDeclaredDead(t *testing.T) {
	var asked atomic.Int32
	m := joining(t, func(w http.ResponseWriter, _ *http.Request) {
		if asked.Add(1) == 1 { // an election is tried again
			apierror.Write(w, nodeapi.ErrNotLeading)
			return
		}
		apierror.Write(w, &apierror.Error{Code: apierror.StaleBoot, Boot: 5})
	})
	var stale *StaleBoot
	if err := m.join(lamdtest.Context(t)); !errors.As(err, &stale) || stale.Boot != 5 {
		t.Errorf("got %v", err)
	}
}

func TestJoinRefusedWithoutABoot(t *testing.T) {
	m := joining(t, func(w http.ResponseWriter, _ *http.Request) {
		apierror.Write(w, &apierror.Error{Code: apierror.StaleBoot})
	})
	var stale *StaleBoot
	if err := m.join(lamdtest.Context(t)); err == nil || errors.As(err, &stale) {
		t.Errorf("got %v", err)
	}
}

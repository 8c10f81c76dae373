package scheduler

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/test/faketime"
	"github.com/lampause/lampause/test/tier"
)

// leaseLasts is what nodes have until their ranks stand still (lamd/peer/nodeapi).
const leaseLasts = time.Second

// TestLostLeaderIsReplacedInTime: before leases run out that the old leader granted last. A
// voter that is cut off itself disturbs nobody, also when it comes back.
func TestLostLeaderIsReplacedInTime(t *testing.T) {
	for _, n := range []int{3, 5} {
		faketime.Test(t, func(t *testing.T) {
			c := newCluster(t, n)
			defer c.close()
			c.joinAll(n)
			for range 4 {
				old := c.leader()
				term := old.Leader().Term
				for id, m := range c.members {
					if id != old.id {
						c.net.setCut(m.addr, true)
						time.Sleep(5 * time.Second)
						c.net.setCut(m.addr, false)
						break
					}
				}
				time.Sleep(5 * time.Second)
				if l := c.leader(); l != old || l.Leader().Term != term {
					t.Errorf("%d voters: a follower was away, and %s leads in term %d after %s in term %d", n, l.id, l.Leader().Term, old.id, term)
				}
				if _, err := old.Former(term + 1); !errors.Is(err, ErrEarlier) {
					t.Errorf("speaks of terms that are to come: %v", err)
				}
				c.late.Clear()
				c.net.setCut(old.addr, true)
				lost := time.Now()
				for next := false; !next; {
					for _, m := range c.members {
						next = next || m != old && m.Leader().Self
					}
					if time.Since(lost) > leaseLasts {
						t.Fatalf("%d voters: nobody leads a lease after the loss of %s", n, old.id)
					}
					time.Sleep(10 * time.Millisecond)
				}
				if _, told := c.late.Load(old.id); !told {
					t.Errorf("%d voters: nobody had %s examined before its successor came", n, old.id)
				}
				c.net.setCut(old.addr, false)
				time.Sleep(3 * time.Second)
			}
		})
	}
}

// Voters look at the leader when a heartbeat wakes them anyway, five or six times a second. The node without a
// vote looks once a second.
func TestQuietNodesDoNotPoll(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		c := newCluster(t, 4)
		defer c.close()
		c.joinAll(4)
		time.Sleep(10 * time.Second)
		for _, m := range c.members {
			if m.Leader().Self {
				continue // it asks for a rest with every repetition that it leaves out
			}
			most := int32(2)
			if m.votes() {
				most = 7
			}
			before := m.turns.Load()
			time.Sleep(20 * time.Second)
			if n := m.turns.Load() - before; n > 20*most {
				t.Errorf("%s: %d looks in 20 s, want at most %d a second", m.id, n, most)
			}
		}
	})
}

// ledger remembers what leaders were allowed to do.
type ledger struct {
	mu     sync.Mutex
	leases []entry // granted: when they were asked for
	bounds []entry // what a new leader believes of all leases of earlier terms
}

type entry struct {
	term uint64
	at   time.Time
}

func (l *ledger) add(to *[]entry, term uint64, at time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	*to = append(*to, entry{term, at})
}

// ask does what lamd/leader/lead does at the beginning of a term.
func (l *ledger) ask(ctx context.Context, n *memNet, m *member, term uint64) {
	voters := m.Electors()
	ages := make(chan time.Duration, len(voters))
	var asks sync.WaitGroup
	defer asks.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	for _, v := range voters {
		asks.Go(func() {
			for ctx.Err() == nil {
				if age, err := n.ask(m, v.ID, func(o *member) (time.Duration, error) { return o.Former(term) }); err == nil {
					ages <- age
					return
				}
				time.Sleep(100 * time.Millisecond)
			}
		})
	}
	var bound time.Time
	for range len(voters)/2 + 1 {
		select {
		case age := <-ages:
			if at := time.Now().Add(-age); at.After(bound) {
				bound = at
			}
		case <-ctx.Done():
			return
		}
	}
	l.add(&l.bounds, term, bound)
}

// verdict returns a lease that a later leader took for older than it is.
func (l *ledger) verdict() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, b := range l.bounds {
		for _, g := range l.leases {
			if g.term < b.term && g.at.After(b.at) {
				return fmt.Errorf("the leader of term %d believes that leases are older by %v than one that term %d granted", b.term, g.at.Sub(b.at), g.term)
			}
		}
	}
	return nil
}

// TestFormerBoundsLeases: whatever happens to voters and messages, a new leader never takes
// the leases of former ones for older than they are.
func TestFormerBoundsLeases(t *testing.T) {
	tier.Cluster(t)
	seeds := uint64(6)
	if os.Getenv("LAM_TEST_LONG") != "" {
		seeds = 400
	}
	var bounds, leases int
	for seed := range seeds {
		faketime.Test(t, func(t *testing.T) {
			l := troubled(t, seed)
			if err := l.verdict(); err != nil {
				t.Errorf("seed %d: %v", seed, err)
			}
			bounds, leases = bounds+len(l.bounds), leases+len(l.leases)
		})
	}
	if bounds < int(seeds) || leases < 100*int(seeds) {
		t.Errorf("only %d terms and %d leases", bounds, leases)
	}
}

// troubled plays half a minute of cuts, restarts and slow messages, in which every member
// grants leases whenever it can.
func troubled(t *testing.T, seed uint64) *ledger {
	var mu sync.Mutex
	rnd := rand.New(rand.NewPCG(seed, 7)) //nolint:gosec // a test
	draw := func(n int) int {
		mu.Lock()
		defer mu.Unlock()
		return rnd.IntN(n)
	}
	l := &ledger{}
	c := newCluster(t, 3+2*draw(2))
	// raft does not wait for a handover when it ends, and virtual time stops with the test: a
	// message that is still on its way would never arrive.
	defer time.Sleep(time.Minute)
	defer c.close()
	c.net.mu.Lock()
	c.net.lag = func() time.Duration {
		if draw(20) == 0 {
			return time.Duration(draw(1000)) * time.Millisecond
		}
		return time.Duration(draw(20)) * time.Millisecond
	}
	c.net.mu.Unlock()
	var work sync.WaitGroup
	defer work.Wait()
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	c.lead = func(ctx context.Context, m *member, term uint64) { l.ask(ctx, c.net, m, term) }
	var all []*member
	for _, id := range slices.Sorted(keys(c.members)) {
		all = append(all, c.members[id])
	}
	for _, m := range all {
		work.Go(func() {
			for ctx.Err() == nil {
				asked := time.Now()
				if term, err := m.Confirm(ctx); err == nil {
					l.add(&l.leases, term, asked)
				}
				time.Sleep(time.Duration(draw(60)) * time.Millisecond)
			}
		})
	}
	for ctx.Err() == nil {
		m := all[draw(len(all))]
		for _, o := range all {
			if o.Leader().Self && draw(4) > 0 {
				m = o
			}
		}
		if draw(2) == 0 {
			_ = m.StepDown(ctx) // only a leader can
			time.Sleep(time.Duration(draw(1000)) * time.Millisecond)
			continue
		}
		c.net.setCut(m.addr, true)
		time.Sleep(time.Duration(draw(3000)) * time.Millisecond)
		c.net.setCut(m.addr, false)
		time.Sleep(time.Duration(draw(3000)) * time.Millisecond)
	}
	return l
}

func keys(m map[job.NodeID]*member) func(func(job.NodeID) bool) {
	return func(yield func(job.NodeID) bool) {
		for k := range m {
			if !yield(k) {
				return
			}
		}
	}
}

// TestContacts: of which terms an age speaks.
func TestContacts(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		c := newContacts() // what was before counts as heard now
		wait := func() { time.Sleep(time.Second) }
		wait()
		c.note(3)
		wait()
		c.note(5)
		wait()
		if c.since(5) != 2*time.Second {
			t.Errorf("former leaders were heard %v ago", c.since(5))
		}
		c.note(4) // raft's disk has not got term 5 yet
		wait()
		var got []time.Duration
		for term := range uint64(7) {
			got = append(got, c.since(term)/time.Second)
		}
		if d := cmp.Diff([]time.Duration{1, 1, 1, 1, 1, 1, 1}, got); d != "" {
			t.Error(d)
		}
		if c.silence() != time.Second {
			t.Errorf("silence %v", c.silence())
		}
		if c.wake(); c.silence() != 0 || c.since(6) != time.Second {
			t.Errorf("after a stall: silence %v, %v", c.silence(), c.since(6))
		}
	})
}

// TestLeaderHearsItself: a leader counts as a voter that heard it, also when nobody has asked
// for a lease before it changes the voters.
func TestLeaderHearsItself(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		defer c.close()
		for ; ; time.Sleep(time.Millisecond) {
			for _, m := range c.members {
				m.mu.Lock()
				terms := m.terms
				m.mu.Unlock()
				if len(terms) == 0 {
					continue
				}
				if age := m.contacts.since(terms[0] + 1); age > time.Millisecond {
					t.Errorf("it heard no leader for %v", age)
				}
				return
			}
		}
	})
}

// fiveNodes returns a state with ranks on n1 and n2, and voters of which n6 has not joined yet.
func fiveNodes() (*State, []Peer) {
	s := &State{
		Nodes: map[job.NodeID]Node{
			"n1": {State: Alive}, "n2": {State: Alive}, "n3": {State: Dead}, "n4": {State: Alive, Drained: true}, "n5": {State: Alive},
		},
		Jobs: map[job.ID]*Job{1: {State: job.Running, Pods: []Pod{{Node: "n1", Ranks: []job.Rank{0}}, {Node: "n2", Ranks: []job.Rank{1}}}}},
	}
	return s, []Peer{{ID: "n1"}, {ID: "n2"}, {ID: "n3"}, {ID: "n4"}, {ID: "n5"}, {ID: "n6"}}
}

// TestSuccession: those without ranks first; then the drained. The dead do not stand.
func TestSuccession(t *testing.T) {
	s, voters := fiveNodes()
	var got []job.NodeID
	for _, v := range succession(s, voters, "n2") {
		got = append(got, v.ID)
	}
	if d := cmp.Diff([]job.NodeID{"n5", "n6", "n1", "n4"}, got); d != "" {
		t.Error(d)
	}
}

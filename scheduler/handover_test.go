package scheduler

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/test/faketime"
)

// TestLeaderYields: leadership goes to the node without ranks as soon as no job is disturbed,
// and stays there. A leader that ends hands it over, so that nobody misses one.
func TestLeaderYields(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		defer c.close()
		c.joinAll(3)
		c.apply(Command{Submit: &Submit{Key: "k", Spec: testSpec(args{"n": "4"})}}) // on n1 and n2
		if c.leader().id == "n3" {
			if err := c.leader().StepDown(context.Background()); err != nil {
				t.Fatal(err)
			}
		}
		time.Sleep(2 * yieldAfter)
		old := c.leader()
		if old.id == "n3" {
			t.Fatal("handed over while a job is disturbed")
		}
		c.idle.Store(true)
		time.Sleep(2 * yieldAfter)
		now := c.leader()
		term := now.Leader().Term
		if now.id != "n3" {
			t.Fatalf("%s leads, and has ranks", now.id)
		}
		time.Sleep(10 * yieldAfter)
		if l := c.leader(); l != now || l.Leader().Term != term {
			t.Errorf("%s leads in term %d, after %s in term %d", l.id, l.Leader().Term, now.id, term)
		}
		ended := time.Now()
		c.stop("n3")
		for led := false; !led; time.Sleep(time.Millisecond) {
			for _, m := range c.members {
				led = led || m.Leader().Self
			}
			if time.Since(ended) >= quietMax {
				t.Fatal("the leader ended without a word")
			}
		}
	})
}

// TestLeaderKeepsWhatNobodyTakes: a leader that should yield to a voter out of raft's reach
// hands over to no other, and does not try again and again.
func TestLeaderKeepsWhatNobodyTakes(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		defer c.close()
		c.joinAll(3)
		spare := c.members["n3"]
		if c.leader() == spare {
			if err := spare.StepDown(context.Background()); err != nil {
				t.Fatal(err)
			}
		}
		c.net.setCut(spare.addr, true)
		c.apply(Command{Submit: &Submit{Key: "k", Spec: testSpec(args{"n": "4"})}}) // on n1 and n2
		c.idle.Store(true)
		old := c.leader()
		term := old.Leader().Term
		same := func(when string) {
			t.Helper()
			if l := c.leader(); l != old || l.Leader().Term != term {
				t.Errorf("%s: %s leads in term %d, after %s in term %d", when, l.id, l.Leader().Term, old.id, term)
			}
		}
		time.Sleep(4 * yieldAfter)
		same("the spare node is cut off")
		c.net.setCut(spare.addr, false)
		time.Sleep(yieldAgain / 2)
		same("it is back")
		if time.Sleep(yieldAgain); c.leader() != spare {
			t.Errorf("%s leads for ever", c.leader().id)
		}
	})
}

// TestDrainedVoters: all of them lose their votes to a node that had none, the leader as well.
func TestDrainedVoters(t *testing.T) {
	for _, n := range []int{1, 3} {
		faketime.Test(t, func(t *testing.T) {
			c := newCluster(t, n)
			defer c.close()
			spare := c.start(n+1, nil)
			c.joinAll(n + 1)
			var drained []job.NodeID
			for i := range n {
				drained = append(drained, job.NodeID(fmt.Sprintf("n%d", i+1)))
			}
			last := c.members[drained[n-1]] // loses its vote first
			for c.leader() != last {
				if err := c.leader().handOver(context.Background(), Peer{last.id, last.addr}); err != nil {
					t.Fatal(err)
				}
			}
			c.apply(Command{Drain: &Drain{Nodes: drained}})
			time.Sleep(time.Minute)
			if voters, err := c.leader().Voters(); err != nil || len(voters) != 1 || voters[0].ID != spare.id {
				t.Errorf("%d drained: voters %v, %v", n, voters, err)
			}
		})
	}
}

// TestHeir: who has ranks yields only to a voter that has none.
func TestHeir(t *testing.T) {
	s, voters := fiveNodes()
	for _, c := range []struct {
		self   job.NodeID
		voters []Peer
		stuck  map[job.NodeID]bool
		want   job.NodeID
	}{
		{"n1", voters, nil, "n5"},
		{"n5", voters, nil, ""},
		{"n1", voters[:4], nil, ""},
		{"n1", voters[:1], nil, ""},
		{"n1", voters[5:], nil, ""},
		{"n1", voters[3:4], nil, ""}, // drained, and about to lose its vote
		{"n1", voters, map[job.NodeID]bool{"n5": true}, ""},
	} {
		var got job.NodeID
		if p := heir(s, c.voters, c.self, c.stuck); p != nil {
			got = p.ID
		}
		if got != c.want {
			t.Errorf("%s with %d voters yields to %q, want %q", c.self, len(c.voters), got, c.want)
		}
	}
}

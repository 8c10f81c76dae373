package scheduler

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/lampause/lampause/test/faketime"
)

// restFor is how long the Rest of a test cluster sleeps. Nothing but its context ends it sooner.
const restFor = 3 * time.Second

func (m *member) rest(ctx context.Context) bool {
	if m.turns.Add(1); !m.rests.Load() {
		return false
	}
	select {
	case <-time.After(restFor):
		return true
	case <-ctx.Done():
		return false
	}
}

func (m *member) dozes() bool { return m.raft.ReloadableConfig().HeartbeatTimeout != m.cfg.Heartbeat }

// dozing runs a test on three voters and a fourth node. Only the leader rests, so the followers would replace
// it if it were too slow for them.
func dozing(t *testing.T, test func(c *cluster, leader, follower *member)) {
	faketime.Test(t, func(t *testing.T) {
		c := newCluster(t, 4)
		defer c.close()
		c.joinAll(4)
		leader := c.leader()
		term := leader.Leader().Term
		time.Sleep(10 * restFor)
		if leader.dozes() {
			t.Fatal("the leader dozes without a rest")
		}
		leader.rests.Store(true)
		time.Sleep(20 * restFor)
		if l := leader.Leader(); !l.Self || l.Term != term || !leader.dozes() {
			t.Fatalf("at rest since term %d: %+v, dozes %t", term, l, leader.dozes())
		}
		voters, err := leader.Voters()
		if err != nil {
			t.Fatal(err)
		}
		test(c, leader, c.members[voters[slices.IndexFunc(voters, func(v Peer) bool { return v.ID != leader.id })].ID])
	})
}

// Every request and every left-out repetition takes a sequence number, and each is a wake-up.
func TestDozeSavesWakeUps(t *testing.T) {
	dozing(t, func(c *cluster, leader, _ *member) {
		perSecond := func() uint64 {
			before := leader.witness.number()
			time.Sleep(30 * time.Second)
			return (leader.witness.number() - before) / 30
		}
		asleep := perSecond()
		leader.rests.Store(false)
		time.Sleep(restFor)
		if awake := perSecond(); asleep > 5 || awake < 15 {
			c.t.Errorf("%d requests a second in a doze, %d after it", asleep, awake)
		}
	})
}

// The entry of a job does not wait for the end of a rest, and from then on a lost leader is replaced in time.
func TestEntryEndsADoze(t *testing.T) {
	dozing(t, func(c *cluster, leader, follower *member) {
		for i := range 8 { // at different points of the rest
			time.Sleep(5*restFor + time.Duration(i)*restFor/8)
			dozed, began := leader.dozes(), time.Now()
			res := c.apply(Command{Join: &Join{Node: "n4", Addr: "10.0.0.4", Boot: 1, Session: uint64(i + 1), Slots: 2}})
			if synctest.Wait(); !dozed || leader.dozes() || time.Since(began) > 2*questionEvery {
				c.t.Fatalf("dozed %t, still dozes %t, applied after %v", dozed, leader.dozes(), time.Since(began))
			}
			time.Sleep(quietMax)
			if got := follower.State().Index; got != res.State.Index {
				c.t.Fatalf("the follower knows entry %d of %d", got, res.State.Index)
			}
		}
		c.net.setCut(leader.addr, true)
		time.Sleep(leaseLasts)
		if l := follower.Leader(); l.Node == "" || l.Node == leader.id {
			c.t.Errorf("a lease after the loss of %s: %+v", leader.id, l)
		}
	})
}

func TestTroubleEndsADoze(t *testing.T) {
	t.Run("a voter does not answer", func(t *testing.T) {
		dozing(t, func(c *cluster, leader, follower *member) {
			c.net.setCut(follower.addr, true)
			for range 20 {
				if time.Sleep(3 * dozeBeat); leader.dozes() {
					c.t.Fatal("the leader dozes")
				}
			}
		})
	})
	t.Run("a voter is stuck", func(t *testing.T) {
		dozing(t, func(c *cluster, leader, follower *member) {
			leader.Mark(follower.id, true)
			time.Sleep(restFor)
			if voters, err := leader.Voters(); err != nil || slices.ContainsFunc(voters, func(v Peer) bool { return v.ID == follower.id }) {
				c.t.Errorf("%s is stuck, and the voters are %v, %v", follower.id, voters, err)
			}
		})
	})
	t.Run("the leader is cut off", func(t *testing.T) {
		dozing(t, func(c *cluster, leader, _ *member) {
			c.net.setCut(leader.addr, true)
			time.Sleep(2 * leader.cfg.Lease)
			if leader.Leader().Self || leader.dozes() {
				c.t.Errorf("%+v, dozes %t", leader.Leader(), leader.dozes())
			}
		})
	})
}

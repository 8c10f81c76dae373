package scheduler

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/lampause/lampause/internal/base/wait"
	"github.com/lampause/lampause/job"
)

// Peer is a voter of raft.
type Peer struct {
	ID   job.NodeID
	Addr string // "IP:7947"
}

// Change is one step towards the right set of voters.
type Change struct {
	Add    *Peer
	Remove job.NodeID // "" when Add is set
}

// InitialVoters chooses the voters of a new cluster from its nodes, in order:
// five when there are five or more, three when there are three or four, else
// the first alone. The whole cluster must be given the same list.
func InitialVoters(nodes []Peer) []Peer {
	return nodes[:min(len(nodes), wantVoters(len(nodes)))]
}

func wantVoters(alive int) int {
	switch {
	case alive >= 5:
		return 5
	case alive >= 3:
		return 3
	}
	return 1
}

// NextChange returns the next change of the voters, nil when none is due. Stuck nodes cannot write their log,
// and count as dead voters. A dead voter is removed when another node can replace it, or when there are more
// voters than the number of living nodes calls for: three living voters of five survive no further loss,
// three of three do. Otherwise it is kept, as it may return. No step needs more living voters for a majority
// than the one before, except briefly when another node replaces a drained one and all of them are alive.
func NextChange(s *State, voters []Peer, stuck map[job.NodeID]bool) *Change {
	alive := s.AliveNodes()
	var candidates []Node
	for _, n := range alive {
		i := slices.IndexFunc(voters, func(v Peer) bool { return v.ID == n.ID })
		switch {
		case i < 0 && !n.Drained && !stuck[n.ID]:
			candidates = append(candidates, n)
		case i < 0:
		case voters[i].Addr != NodeAddress(n):
			return &Change{Add: &Peer{ID: n.ID, Addr: NodeAddress(n)}}
		}
	}
	want := wantVoters(len(alive))
	for _, v := range voters {
		n, known := s.Nodes[v.ID]
		if known && n.State == Left && len(voters) > 1 || known && (n.State == Dead || stuck[v.ID]) && (len(candidates) > 0 || len(voters) > max(3, want)) {
			return &Change{Remove: v.ID}
		}
	}
	spare, spares := -1, 0
	for i, v := range voters {
		if s.emptied(v.ID) {
			spare, spares = i, spares+1
		}
	}
	// Drained nodes may be switched off together: the others have to be a majority.
	if spare >= 0 && len(voters) > 1 && (len(voters) > want || 2*spares >= len(voters)) && Dispensable(s, voters, voters[spare].ID) {
		return &Change{Remove: voters[spare].ID}
	}
	if (len(voters) < want || spare >= 0) && len(candidates) > 0 {
		return &Change{Add: &Peer{ID: candidates[0].ID, Addr: NodeAddress(candidates[0])}}
	}
	return nil
}

// emptied reports whether a node is drained and its ranks already run elsewhere. Before that, a change of
// leader would disturb their recovery.
func (s *State) emptied(id job.NodeID) bool {
	for _, j := range s.Jobs {
		if j.Recovery != nil && !j.Recovery.Waiting {
			return false
		}
	}
	return s.Nodes[id].State == Alive && s.Nodes[id].Drained && s.ranksOn(id) == 0
}

// Dispensable reports whether the voters can do without a node: the other living voters must be a majority.
func Dispensable(s *State, voters []Peer, node job.NodeID) bool {
	living, others := 0, 0
	for _, v := range voters {
		if v.ID == node {
			continue
		}
		others++
		if s.Nodes[v.ID].State == Alive {
			living++
		}
	}
	return 2*living > others
}

// voters returns the voters that raft has.
func (s *Scheduler) voters() ([]Peer, error) {
	f := s.raft.GetConfiguration()
	if err := f.Error(); err != nil {
		return nil, fmt.Errorf("scheduler: read configuration: %w", err)
	}
	var out []Peer
	for _, sv := range f.Configuration().Servers {
		if sv.Suffrage == raft.Voter {
			out = append(out, Peer{ID: job.NodeID(sv.ID), Addr: string(sv.Address)})
		}
	}
	return out, nil
}

// keepVoters replaces dead voters while this node leads, as soon as their death
// is in the log: until they are replaced, another loss may cost the majority. It
// returns when ctx ends.
func (s *Scheduler) keepVoters(ctx context.Context) {
	w := s.Watch()
	defer w.Close()
	var index uint64 // of the log's end
	var still int    // checks since that has changed
	for better := (time.Time{}); ctx.Err() == nil; {
		if s.nextVoter(ctx) {
			continue
		}
		better = s.yield(ctx, better)
		if last := s.raft.LastIndex(); last != index {
			index, still = last, 0
		} else if still++; still >= dozeAfter {
			s.doze(ctx, index)
		}
		tick, cancel := context.WithTimeout(ctx, wait.UntilTick(s.cfg.VoterInterval))
		_, _ = w.Next(tick) // a new state, or time for a periodic check
		cancel()
	}
}

// nextVoter makes one change that is due; false when there was none, or it
// failed.
func (s *Scheduler) nextVoter(ctx context.Context) bool {
	voters, err := s.voters()
	if err != nil {
		s.log.Warn().Err(err).Msg("voters not known")
		return false
	}
	c := NextChange(s.State(), voters, s.marked())
	if c == nil {
		return false
	}
	if c.Remove == s.cfg.ID { // left to the next leader: without a hand-over, the others would wait for a timeout
		if err := s.StepDown(ctx); err != nil {
			s.log.Warn().Err(err).Msg("leadership not handed over")
		}
		return false
	}
	if _, err := s.changeVoters(ctx, c); err != nil {
		s.log.Warn().Err(err).Msg("voters not changed")
		return false
	}
	return true
}

// changeVoters applies a change and returns its log entry.
func (s *Scheduler) changeVoters(ctx context.Context, c *Change) (p Position, err error) {
	var f raft.IndexFuture
	if c.Add != nil {
		s.log.Info().Str("node", string(c.Add.ID)).Str("addr", c.Add.Addr).Msg("voter added")
		f = s.raft.AddVoter(raft.ServerID(c.Add.ID), raft.ServerAddress(c.Add.Addr), 0, s.cfg.ApplyTimeout)
	} else {
		s.log.Info().Str("node", string(c.Remove)).Msg("voter removed")
		f = s.raft.RemoveServer(raft.ServerID(c.Remove), 0, s.cfg.ApplyTimeout)
	}
	if err := s.wait(ctx, f); err != nil {
		return p, fmt.Errorf("scheduler: change voters: %w", err)
	}
	var entry raft.Log
	if err := s.store.GetLog(f.Index(), &entry); err != nil {
		return p, fmt.Errorf("scheduler: change voters: %w", err)
	}
	return Position{entry.Term, entry.Index}, nil
}

// Unseat removes a node without a log from the voters, if it is one: the node no longer knows in which terms
// it voted, nor what it helped to commit. Unseat returns when the removal is committed, so that no later
// leader counts on that vote. The node starts its next log with the result as Config.Since.
//
// Expected errors: this node does not lead (any more); that node is the only voter.
func (s *Scheduler) Unseat(ctx context.Context, node job.NodeID) (Position, error) {
	return s.changeVoters(ctx, &Change{Remove: node})
}

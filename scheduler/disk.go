package scheduler

import (
	"context"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/lampause/lampause/internal/base/wait"
	"github.com/lampause/lampause/job"
)

// slowDisk is how long the log may wait for its disk before the others go on without this
// node's vote. Nothing is decided meanwhile; leases are renewed (question).
const slowDisk = 3 * time.Second

// Stuck reports whether a write to this node's log has been waiting for the disk for too long.
func (s *Scheduler) Stuck() bool {
	d, _ := s.store.Waiting()
	return d >= slowDisk
}

// Mark records a node's report of whether it is Stuck. The leader replaces stuck voters.
func (s *Scheduler) Mark(node job.NodeID, stuck bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if stuck {
		s.stuck[node] = true
	} else {
		delete(s.stuck, node)
	}
}

// superseded reports whether this node has lost leadership. raft itself may be blocked on its disk before it
// reports the loss, or before it learns of the next leader.
func (s *Scheduler) superseded() bool {
	return s.raft.State() != raft.Leader || s.witness.over(s.raft.CurrentTerm())
}

// watchDisk hands leadership over when the log waits too long for its disk: raft is blocked then, but its
// heartbeats keep the other nodes from electing a leader.
func (s *Scheduler) watchDisk(ctx context.Context) {
	var asked []job.NodeID // asked to take over since the disk began to hang
	for told := false; ; {
		s.cfg.Rest(ctx)
		pause := slowDisk / 6
		if waits, _ := s.store.Waiting(); waits < slowDisk {
			pause = slowDisk - waits // no write can be stuck sooner
		}
		if !wait.Sleep(ctx, pause) {
			return
		}
		waits, why := s.store.Waiting()
		if waits < slowDisk {
			if told {
				s.log.Info().Msg("the disk of the log works again")
			}
			told, asked = false, nil
			continue
		}
		if !told {
			s.log.Error().Err(why).Dur("dur_ms", waits).Str("dir", s.cfg.Dir).Msg("the log cannot be written: this node does not vote until its disk works again")
			told = true
		}
		if s.superseded() {
			select {
			case s.deposed <- struct{}{}:
			case <-ctx.Done():
			}
			continue
		}
		if s.raft.State() == raft.Leader {
			asked = s.askToLead(asked)
		}
	}
}

// askToLead asks one more voter to stand for election, and returns all voters asked so far. Only a voter with
// all committed entries can win. It does not wait, as that voter's disk may hang as well.
func (s *Scheduler) askToLead(asked []job.NodeID) []job.NodeID {
	voters, err := s.voters()
	if err != nil {
		return asked
	}
	for _, v := range successors(voters, s.cfg.ID, s.marked(), s.State().Nodes) {
		if slices.Contains(asked, v.ID) {
			continue
		}
		s.futures.Go(func() {
			err := s.trans.TimeoutNow(raft.ServerID(v.ID), raft.ServerAddress(v.Addr), &raft.TimeoutNowRequest{RPCHeader: s.header()}, &raft.TimeoutNowResponse{})
			s.log.Info().Err(err).Str("node", string(v.ID)).Msg("asked to lead instead")
		})
		return append(asked, v.ID)
	}
	return asked
}

// successors returns the voters that could elect a leader among themselves without self. It returns nil when
// they are not a majority: a hand-over would then only end the leases that self still renews.
func successors(voters []Peer, self job.NodeID, stuck map[job.NodeID]bool, nodes map[job.NodeID]Node) []Peer {
	others := slices.DeleteFunc(slices.Clone(voters), func(v Peer) bool {
		return v.ID == self || stuck[v.ID] || nodes[v.ID].State == Dead
	})
	if 2*len(others) <= len(voters) {
		return nil
	}
	return others
}

// marked returns the nodes that are Stuck, except this node, which cannot replace itself.
func (s *Scheduler) marked() map[job.NodeID]bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	out := map[job.NodeID]bool{}
	for id := range s.stuck {
		out[id] = id != s.cfg.ID
	}
	return out
}

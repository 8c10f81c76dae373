package scheduler

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/hashicorp/raft"

	"github.com/lampause/lampause/job"
)

// StepDown hands leadership to another voter, one without ranks if there is one.
//
// Expected errors: no other voter is up to date; this node does not lead.
func (s *Scheduler) StepDown(ctx context.Context) error {
	voters, err := s.voters()
	if err != nil {
		return fmt.Errorf("scheduler: step down: %w", err)
	}
	err = errors.New("no other voter lives")
	for _, v := range succession(s.State(), voters, s.cfg.ID) {
		if err = s.handOver(ctx, v); err == nil {
			return nil
		}
		if s.raft.State() != raft.Leader || ctx.Err() != nil {
			break
		}
	}
	return fmt.Errorf("scheduler: step down: %w", err)
}

func (s *Scheduler) handOver(ctx context.Context, to Peer) error {
	defer s.witness.sleeper.rouse()()
	s.pace(1) // raft times the transfer by them, and a doze ends only in the background
	err := s.wait(ctx, s.raft.LeadershipTransferToServer(raft.ServerID(to.ID), raft.ServerAddress(to.Addr)))
	if err == nil {
		s.log.Info().Str("node", string(to.ID)).Msg("handed leadership over")
	}
	return err
}

// goodbyeMax bounds the hand-over by a leader that shuts down.
const goodbyeMax = time.Second

// sayGoodbye hands leadership over when this node's daemon shuts down, so that the other voters need not wait
// for a timeout.
func (s *Scheduler) sayGoodbye() {
	if s.raft.State() != raft.Leader {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), goodbyeMax)
	defer cancel()
	if err := s.StepDown(ctx); err != nil {
		s.log.Info().Err(err).Msg("leadership not handed over")
	}
}

// yieldAfter is how long another voter must have been the better leader before a hand-over: the ranks of a
// job arrive one after the other, and lost nodes may return.
const yieldAfter = 5 * time.Second

// yieldAgain is the time between two attempts: raft may be unable to reach a voter that is alive.
const yieldAgain = 5 * time.Minute

// yield hands leadership from a node with ranks to a voter without, so that one failure does not take both
// the leader and ranks. better is the time since which such a voter has existed, zero if there is none; yield
// returns the new value.
func (s *Scheduler) yield(ctx context.Context, better time.Time) time.Time {
	voters, err := s.voters()
	if err != nil {
		return time.Time{}
	}
	next := heir(s.State(), voters, s.cfg.ID, s.marked())
	if next == nil || !s.yielded.IsZero() && time.Since(s.yielded) < yieldAgain {
		return time.Time{}
	}
	if better.IsZero() {
		return time.Now()
	}
	if time.Since(better) < yieldAfter || s.cfg.Idle != nil && !s.cfg.Idle(ctx) {
		return better
	}
	s.yielded = time.Now()
	if err := s.handOver(ctx, *next); err != nil && ctx.Err() == nil { // a hand-over that succeeds ends ctx
		s.log.Warn().Err(err).Str("node", string(next.ID)).Msg("leadership not handed over")
	}
	return time.Time{}
}

// heir returns the voter that should lead instead of self, nil for none. A leader without ranks has no heir,
// so leadership never oscillates.
func heir(s *State, voters []Peer, self job.NodeID, stuck map[job.NodeID]bool) *Peer {
	if s.ranksOn(self) == 0 {
		return nil
	}
	next := succession(s, voters, self)
	if len(next) == 0 || s.ranksOn(next[0].ID) > 0 || stuck[next[0].ID] {
		return nil
	}
	if n := s.Nodes[next[0].ID]; n.State != Alive || n.Drained {
		return nil
	}
	return &next[0]
}

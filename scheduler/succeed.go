package scheduler

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/lampause/lampause/internal/base/wait"
	"github.com/lampause/lampause/job"
)

// A lost leader is replaced as soon as most voters have stopped hearing from it. raft alone waits for one to
// two heartbeat timeouts, and again if other voters still believe in the old leader. That is longer than a
// lease lasts, so all ranks would be stopped.
//
// The voters take turns, nodes without ranks first, because losing one of them needs no recovery. A voter
// first asks the others, so that a bad link of its own causes no election, and then stands as if the leader
// had handed over to it. A premature election costs a change of leader and a checkpoint, never more.
const (
	quietMax  = 500 * time.Millisecond // between messages of a leader, which come every 120 to 240 ms
	quietSame = quietMax * 3 / 5       // the same for others, who may have heard one heartbeat more
	turn      = 300 * time.Millisecond // for one voter, before the next one stands
	lookEvery = 50 * time.Millisecond  // while the leader is late
	stallMin  = 3 * lookEvery          // a timer that is this late shows a stall
	askMax    = 200 * time.Millisecond // for the others' answers
)

// Silence returns how long this node has not heard from a leader. It is 0 on the leader.
func (s *Scheduler) Silence() time.Duration {
	if !s.superseded() {
		return 0
	}
	return s.contacts.silence()
}

// replaceLeader stands for election when it is this node's turn, until ctx ends.
func (s *Scheduler) replaceLeader(ctx context.Context) {
	if s.cfg.Silence == nil {
		return
	}
	var stood time.Time
	var late bool // the leader was late at the last check
	for {
		if s.cfg.Rest(ctx) {
			continue // no hurry, and a sleeping node cannot keep its turn: raft's own timeouts suffice
		}
		heard, pause := s.contacts.changed.Next(), s.untilLook()
		due := time.Now().Add(pause)
		select {
		case <-ctx.Done():
			return
		case <-heard:
		case <-time.After(pause):
		}
		if time.Since(due) >= stallMin {
			s.contacts.wake() // this process, or every process, was stalled: the leader is not to blame
			continue
		}
		was := late
		if late = s.Silence() >= quietSame; late && !was && s.votes() { // non-voters get no heartbeats
			s.tellLate()
		}
		if time.Since(stood) < s.cfg.Election || s.Silence() < quietMax || s.Stuck() || s.since.Load() != nil {
			continue
		}
		if s.myTurn() && s.missed(ctx) && s.stand(ctx) {
			stood = time.Now()
		}
	}
}

// untilLook returns how long replaceLeader may sleep unless it hears from a leader. While heartbeats arrive in
// time, its timer never fires.
func (s *Scheduler) untilLook() time.Duration {
	if !s.superseded() || !s.votes() { // no heartbeat is expected
		return wait.UntilTick(time.Second)
	}
	if left := quietSame - s.Silence(); left > 0 {
		return left
	}
	return lookEvery
}

// tellLate reports a leader whose heartbeat is overdue. Its successor then finds it dead at once, instead of
// only starting to probe it.
func (s *Scheduler) tellLate() {
	if s.cfg.Late == nil {
		return
	}
	_, leader := s.raft.LeaderWithID()
	if n, known := s.State().Nodes[job.NodeID(leader)]; known && n.State == Alive {
		s.cfg.Late(NodeRef{Node: n.ID, Boot: n.Boot})
	}
}

// votes reports whether this node is a voter, as far as it knows.
func (s *Scheduler) votes() bool {
	voters, _ := s.voters() // none after an error: raft has ended
	return slices.ContainsFunc(voters, func(v Peer) bool { return v.ID == s.cfg.ID })
}

// myTurn reports whether it is this node's turn to stand for election, if the leader is silent.
func (s *Scheduler) myTurn() bool {
	voters, err := s.voters()
	if err != nil {
		return false
	}
	_, leader := s.raft.LeaderWithID()
	n := slices.IndexFunc(succession(s.State(), voters, job.NodeID(leader)), func(v Peer) bool { return v.ID == s.cfg.ID })
	return n >= 0 && s.Silence() >= quietMax+time.Duration(n)*turn
}

// succession returns the voters that may succeed a leader, best first: those without ranks, and drained ones
// only when there is no other. Nodes that the log has declared dead do not stand.
func succession(s *State, voters []Peer, leader job.NodeID) []Peer {
	out := slices.DeleteFunc(slices.Clone(voters), func(v Peer) bool {
		n, known := s.Nodes[v.ID]
		return v.ID == leader || known && n.State != Alive
	})
	place := func(v Peer) int {
		if s.Nodes[v.ID].Drained {
			return 2
		}
		return min(s.ranksOn(v.ID), 1)
	}
	slices.SortStableFunc(out, func(a, b Peer) int {
		return cmp.Or(cmp.Compare(place(a), place(b)), cmp.Compare(a.ID, b.ID))
	})
	return out
}

// missed asks the other voters, and reports whether a majority of all voters has lost the leader.
func (s *Scheduler) missed(ctx context.Context) bool {
	voters, err := s.voters()
	if err != nil {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, askMax)
	defer cancel()
	answers := make(chan bool, len(voters))
	for _, v := range voters {
		if v.ID == s.cfg.ID {
			answers <- true
			continue
		}
		s.futures.Go(func() {
			d, err := s.cfg.Silence(ctx, v.ID)
			answers <- err == nil && d >= quietSame
		})
	}
	left := len(voters)/2 + 1
	for range voters {
		select {
		case yes := <-answers:
			if yes {
				left--
			}
		case <-ctx.Done():
			return false
		}
		if left == 0 {
			return true
		}
	}
	return false
}

// stand makes this node's raft request votes, as after a leader's own TimeoutNow: the other voters grant them
// although they know of a leader. Only a node with all committed entries can win.
func (s *Scheduler) stand(ctx context.Context) bool {
	if s.Silence() < quietMax { // there is a leader again
		return false
	}
	s.log.Info().Int64("silence_ms", s.Silence().Milliseconds()).Msg("the leader is missed by most voters: this one stands for election")
	ctx, cancel := context.WithTimeout(ctx, askMax)
	defer cancel()
	select {
	case s.witness.requests <- raft.RPC{Command: &raft.TimeoutNowRequest{RPCHeader: s.header()}, RespChan: make(chan raft.RPCResponse, 1)}:
		return true
	case <-ctx.Done():
		return false
	}
}

// RequestVote implements raft.Transport. raft's pooled connection may date from before a restart of the other
// node, or before an outage. In that case it is dropped and a new one is tried; raft itself would wait for
// its next election.
func (w *witness) RequestVote(id raft.ServerID, target raft.ServerAddress, args *raft.RequestVoteRequest, resp *raft.RequestVoteResponse) error {
	began := time.Now()
	err := w.transport.RequestVote(id, target, args, resp)
	for tries := 0; err != nil && tries < pooled && time.Since(began) < askMax; tries++ {
		err = w.transport.RequestVote(id, target, args, resp)
	}
	return err
}

// header names this node in a request of raft.
func (s *Scheduler) header() raft.RPCHeader {
	id := raft.ServerID(s.cfg.ID)
	return raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(id), Addr: s.trans.EncodePeer(id, s.trans.LocalAddr())}
}

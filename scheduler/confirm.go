package scheduler

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/lampause/lampause/job"
)

// transport is what raft uses of a raft.NetworkTransport.
type transport interface {
	raft.Transport
	raft.WithPreVote
	raft.WithClose
}

// witness is raft's transport. For every follower it remembers the newest request of the leader that the
// follower answered, so that Confirm can tell whether the request was sent after the question. Requests and
// questions share one counter, so their order needs no clock. Safe for concurrent use.
//
// Only raft.Transport.AppendEntries is watched, which carries all heartbeats; the
// requests in pipelines are not needed.
type witness struct {
	transport
	requests chan raft.RPC  // from other nodes, for raft
	hear     func(raft.RPC) // called for each request before raft gets it
	beating  sync.RWMutex   // read-locked while raft handles a heartbeat
	sleeper  sleeper

	mu     sync.Mutex
	count  uint64 // requests sent and questions asked so far
	heard  map[raft.ServerID]testimony
	failed map[raft.ServerID]uint64 // sequence number of the latest failure
	later  uint64                   // highest term that a follower reported
}

// testimony is a request that a follower answered.
type testimony struct {
	term uint64 // of the request; the follower was in no later one
	sent uint64 // sequence number of the request
}

func newWitness(t transport, hear func(raft.RPC)) *witness {
	return &witness{transport: t, requests: make(chan raft.RPC), hear: hear, heard: map[raft.ServerID]testimony{}, failed: map[raft.ServerID]uint64{}}
}

// SetHeartbeatHandler implements raft.Transport: heartbeats do not come through Consumer.
func (w *witness) SetHeartbeatHandler(handle func(raft.RPC)) {
	w.transport.SetHeartbeatHandler(func(r raft.RPC) {
		w.beating.RLock()
		defer w.beating.RUnlock()
		w.hear(r)
		handle(r)
	})
}

// awaitHeartbeats waits for the heartbeats that raft is handling. raft's shutdown does not wait for them, and
// a heartbeat with a new term panics once the log is closed.
func (w *witness) awaitHeartbeats() {
	w.beating.Lock()
	defer w.beating.Unlock()
}

// number returns the next sequence number for a request or a question.
func (w *witness) number() uint64 {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.count++
	return w.count
}

// AppendEntries implements raft.Transport.
func (w *witness) AppendEntries(id raft.ServerID, target raft.ServerAddress, args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
	sent := w.number()
	if err := w.transport.AppendEntries(id, target, args, resp); err != nil {
		w.fail(id)
		return err
	}
	if resp.Term == args.Term {
		w.note(id, testimony{args.Term, sent})
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.later = max(w.later, resp.Term)
	return nil
}

// over reports whether a follower has reported a later term than term.
func (w *witness) over(term uint64) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.later > term
}

func (w *witness) note(id raft.ServerID, t testimony) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if t.sent > w.heard[id].sent {
		w.heard[id] = t
	}
}

// majority reports whether most of the voters were still in term after a question
// was asked. A leader of a later term needs the vote of one of them, so it was
// elected after the question. self counts only if it is a voter.
func (w *witness) majority(voters []Peer, self job.NodeID, term, question uint64) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	n := 0
	for _, v := range voters {
		t := w.heard[raft.ServerID(v.ID)]
		if v.ID == self || t.term == term && t.sent > question {
			n++
		}
	}
	return n > len(voters)/2
}

// confirmation is the answer to a Confirm.
type confirmation struct {
	term uint64
	err  error
}

// Confirm asks a majority whether this node is still the leader, and returns
// its term. When it succeeds, no other node had become the leader of a later
// term by the time of the call: most voters answered a request of this leader's
// term that was sent after it. Concurrent calls share one question.
//
// Expected errors: *ErrNotLeader, ErrUnknownOutcome.
func (s *Scheduler) Confirm(ctx context.Context) (uint64, error) {
	answer := make(chan confirmation, 1)
	select {
	case s.confirm <- answer:
	case <-ctx.Done():
		return 0, fmt.Errorf("scheduler: confirm: %w: %w", ErrUnknownOutcome, context.Cause(ctx))
	}
	select {
	case c := <-answer:
		if c.err != nil {
			return 0, fmt.Errorf("scheduler: confirm: %w", s.leaderError(c.err))
		}
		return c.term, nil
	case <-ctx.Done():
		return 0, fmt.Errorf("scheduler: confirm: %w: %w", ErrUnknownOutcome, context.Cause(ctx))
	}
}

// questionEvery is the minimum interval between questions. Each question wakes all voters, and every node
// with pods causes five of them a second.
const questionEvery = 20 * time.Millisecond

// serveConfirm answers all waiting calls of Confirm with one question at a
// time.
func (s *Scheduler) serveConfirm(ctx context.Context) {
	for next := time.Now(); ; next = time.Now().Add(questionEvery) {
		var batch []chan confirmation
		select {
		case <-ctx.Done():
			return
		case c := <-s.confirm:
			batch = append(batch, c)
		}
		time.Sleep(time.Until(next))
		for more := true; more; {
			select {
			case c := <-s.confirm:
				batch = append(batch, c)
			default:
				more = false
			}
		}
		term, err := s.question(ctx)
		for _, c := range batch {
			c <- confirmation{term, err}
		}
	}
}

// errNotConfirmed is in the chain when a majority answered raft, but no request
// that was sent after the question.
var errNotConfirmed = errors.New("no majority answered in time")

// question performs one confirmation. raft.VerifyLeader sends heartbeats at once, but also accepts answers to
// requests that were already in flight. It is therefore repeated until a majority has answered newer
// requests; on a quiet leader one call is enough. While raft waits for a slow disk, VerifyLeader gets no
// answer, but heartbeats continue and give the same proof a little later.
func (s *Scheduler) question(ctx context.Context) (uint64, error) {
	ctx, cancel := context.WithTimeoutCause(ctx, s.cfg.Heartbeat, errNotConfirmed)
	defer cancel()
	if s.raft.State() != raft.Leader {
		return 0, raft.ErrNotLeader
	}
	term := s.raft.CurrentTerm()
	s.contacts.note(term) // this node is one of the majority
	asked := s.witness.number()
	look := time.NewTicker(heartbeatLook)
	defer look.Stop()
	for {
		if s.verifying == nil { // otherwise a call is outstanding, possibly for as long as a disk hangs
			answer := make(chan error, 1)
			s.verifying = answer
			s.futures.Go(func() { answer <- s.raft.VerifyLeader().Error() })
		}
		for waits := true; waits; {
			select {
			case err := <-s.verifying:
				s.verifying = nil
				if err != nil {
					return 0, err
				}
				waits = false
			case <-look.C:
			case <-ctx.Done():
				return 0, context.Cause(ctx)
			}
			voters, err := s.voters()
			if err != nil {
				return 0, err
			}
			confirmed := s.witness.majority(voters, s.cfg.ID, term, asked)
			if s.raft.CurrentTerm() != term || s.witness.over(term) {
				return 0, raft.ErrNotLeader
			}
			if confirmed {
				return term, nil
			}
		}
	}
}

// heartbeatLook is the interval for polling the answers to heartbeats while raft does not respond.
const heartbeatLook = 50 * time.Millisecond

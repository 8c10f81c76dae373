package scheduler

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// A leader dozes while the cluster has no job and the log stands still. raft has two timers for each follower,
// one for heartbeats and one for what is committed, and each wakes the daemon at a random time. In a doze none
// of them fires, and one ticker has the heartbeats sent to all followers together. Any new entry ends the doze,
// so the one that brings a job already travels at the usual pace.
const (
	// dozeAfter is how many checks of the voters in a row must have found the log unchanged.
	dozeAfter = 2
	// dozeBeat is the time between heartbeats. It stays below quietMax, so followers need not know of the doze.
	dozeBeat = quietMax * 9 / 10
	// dozeFactor stretches raft's time-outs, so that its own time between heartbeats is longer than dozeBeat.
	dozeFactor = 10
)

// sleeper knows whether the leader dozes. The zero value is awake. Safe for concurrent use.
type sleeper struct {
	mu     sync.Mutex  // guards below
	busy   int         // callers that wait for raft
	rest   func() bool // of the latest doze; returns at once when that is over
	cancel func()      // ends the latest doze
}

// rouse ends a doze, and prevents the next one until done is called.
func (z *sleeper) rouse() (done func()) {
	z.mu.Lock()
	defer z.mu.Unlock()
	z.busy++
	if z.cancel != nil {
		z.cancel()
	}
	return func() {
		z.mu.Lock()
		defer z.mu.Unlock()
		z.busy--
	}
}

// begin records a doze, and reports whether it may begin.
func (z *sleeper) begin(rest func() bool, cancel func()) bool {
	z.mu.Lock()
	defer z.mu.Unlock()
	if z.busy == 0 {
		z.rest, z.cancel = rest, cancel
	}
	return z.busy == 0
}

// hold waits for one Config.Rest while the leader dozes.
func (z *sleeper) hold() {
	z.mu.Lock()
	rest := z.rest
	z.mu.Unlock()
	if rest != nil {
		rest()
	}
}

// doze returns when the cluster does not rest, the log does not end at index, the voters need attention, or
// ctx ends.
func (s *Scheduler) doze(ctx context.Context, index uint64) {
	var wg sync.WaitGroup
	defer wg.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	rest := func() bool { return s.cfg.Rest(ctx) }
	if !s.witness.sleeper.begin(rest, cancel) || s.raft.LastIndex() != index || !s.settled() || !rest() {
		return
	}
	wg.Go(func() {
		defer cancel()
		for rest() {
		}
	})
	s.pace(dozeFactor)
	defer s.pace(1) // raft sends heartbeats at once
	tick := time.NewTicker(dozeBeat)
	defer tick.Stop()
	for s.settled() {
		s.raft.VerifyLeader() // for the heartbeats that it sends; raft steps down by itself if they fail
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
	}
}

// settled reports whether no voter has to be replaced and all answer. raft's pause after a failed heartbeat
// grows with its time-outs, so a voter that comes back would wait long for a dozing leader.
func (s *Scheduler) settled() bool {
	voters, err := s.voters()
	return err == nil && NextChange(s.State(), voters, s.marked()) == nil &&
		!slices.ContainsFunc(voters, func(v Peer) bool { return s.witness.fails(raft.ServerID(v.ID)) })
}

// pace sets raft's time-outs to a multiple of the configured ones. A leader sends its heartbeats by them.
func (s *Scheduler) pace(factor time.Duration) {
	rc := s.raft.ReloadableConfig()
	rc.HeartbeatTimeout, rc.ElectionTimeout = factor*s.cfg.Heartbeat, factor*s.cfg.Election
	if err := s.raft.ReloadConfig(rc); err != nil {
		s.log.Error().Err(err).Msg("time-outs of raft not changed")
	}
}

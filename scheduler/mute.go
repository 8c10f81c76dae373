package scheduler

import (
	"context"
	"errors"

	"github.com/hashicorp/raft"
)

// errMute is the refusal to vote or to take over leadership.
var errMute = errors.New("this node does not have its log yet, and no vote")

// Consumer implements raft.Transport: raft gets what serveRequests lets through.
func (w *witness) Consumer() <-chan raft.RPC { return w.requests }

// serveRequests passes the requests of other nodes on to raft, except requests for votes while this node has
// no log. raft would then vote for any candidate, as in a new cluster, even for a replaced voter that
// remembers an earlier node of this name. The two could form the majority of a configuration that no longer
// exists. Nor can a node without a log lead, should the former leader hand over to it right after making it a
// voter. since.go has the rule for a log that is still incomplete.
func (s *Scheduler) serveRequests(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case r := <-s.trans.Consumer():
			if !s.mayElect(r.Command) || elects(r.Command) && len(s.raft.GetConfiguration().Configuration().Servers) == 0 {
				r.Respond(nil, errMute)
				continue
			}
			s.witness.hear(r)
			select {
			case s.witness.requests <- r:
			case <-ctx.Done():
				r.Respond(nil, raft.ErrRaftShutdown)
				return
			}
		}
	}
}

func elects(command any) bool {
	switch command.(type) {
	case *raft.RequestVoteRequest, *raft.RequestPreVoteRequest, *raft.TimeoutNowRequest:
		return true
	}
	return false
}

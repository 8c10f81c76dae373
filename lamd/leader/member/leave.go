package member

import (
	"context"
	"errors"
	"net/http"
	"time"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/base/wait"
	"github.com/lampause/lampause/lamd/peer/nodeapi"
	"github.com/lampause/lampause/scheduler"
)

// Bounds of a node's leave: others may have to take over its vote, and the lead.
const (
	leaveMax   = 15 * time.Second
	goodbyeMax = 2 * time.Second // to gossip, which would find out without it
)

// ErrLeft says that the node has left the cluster.
var ErrLeft = errors.New("the node has left the cluster")

// ServeLeave serves POST /v1/node/leave: the node leaves the log and gossip, and Run ends.
// A daemon that only ends (SIGTERM) does not leave, as it may be back in a moment and its
// pods run on. Nor does a cluster that is halted as a whole: it would lose its voters one
// by one.
func (m *Member) ServeLeave(w http.ResponseWriter, r *http.Request) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(r.Context()), leaveMax)
	defer cancel()
	if err := m.leave(ctx); err != nil {
		apierror.Write(w, err)
		return
	}
	nodeapi.WriteLast(w, struct{}{})
	m.once.Do(func() { close(m.left) })
}

// leave takes the node out of the log, waits until its vote is no longer counted on, and
// takes it out of gossip. After an error the node is a member, perhaps with a new boot.
//
// Expected errors: *apierror.Error when it has pods, or holds the only image of some
// ranks, or the others cannot do without its vote, or there is no leader.
func (m *Member) leave(ctx context.Context) error {
	m.leaving.Store(true)
	self := m.cfg.Join.Node
	err := m.ask(ctx, "/v1/leave", scheduler.NodeRef{Node: self, Boot: m.cfg.Join.Boot})
	if err == nil {
		err = m.ask(ctx, "/v1/anew", self)
	}
	if err != nil {
		m.leaving.Store(false)
		return err
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), goodbyeMax)
	defer cancel()
	if err := m.gossip.Leave(ctx); err != nil {
		m.cfg.Log.Warn().Err(err).Msg("no good-bye to the members")
	}
	return nil
}

// ask asks the leader, which must be another node, until it gives a final answer or ctx ends.
func (m *Member) ask(ctx context.Context, path string, in any) error {
	for {
		var err error
		if leader, ok := m.cfg.Leader.Who(); ok && leader == m.cfg.Join.Node {
			err = m.cfg.StepDown(ctx)
			if err == nil {
				err = nodeapi.ErrNotLeading // the next one is asked
			}
		} else {
			err = m.cfg.Leader.Call(ctx, path, in, nil)
		}
		code := apierror.CodeOf(err)
		if err == nil || code != "" && !code.Repeatable() {
			return err
		}
		wait.Sleep(ctx, nodeapi.RetryPause)
		if ctx.Err() != nil {
			return apierror.New(apierror.Impossible, "%w", err).WithExit(apierror.ExitCode(err))
		}
	}
}

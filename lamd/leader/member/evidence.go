package member

import (
	"context"
	"errors"
	"io"
	"net"
	"syscall"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/membership"
	"github.com/lampause/lampause/scheduler"
)

// sourceOf classifies the failure of a request to another daemon as evidence against its
// node; false when it says nothing of the node. Membership examines every accusation with
// probes of its own, so a daemon that is only slow or restarting is not harmed.
func sourceOf(err error) (membership.Source, bool) {
	var timeout net.Error
	var op *net.OpError
	switch {
	case errors.As(err, &op) && op.Op == "dial" && op.Timeout():
		return membership.SourceTimeout, true // it is a context.DeadlineExceeded, too
	case err == nil, errors.Is(err, context.Canceled), errors.Is(err, context.DeadlineExceeded):
		return "", false // the caller's own doing, or work that takes long
	case errors.Is(err, syscall.ECONNRESET), errors.Is(err, syscall.ECONNREFUSED), errors.Is(err, syscall.EPIPE),
		errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF):
		return membership.SourceReset, true
	case errors.Is(err, syscall.EHOSTUNREACH), errors.Is(err, syscall.ENETUNREACH), errors.Is(err, syscall.ETIMEDOUT),
		errors.As(err, &timeout) && timeout.Timeout():
		return membership.SourceTimeout, true
	}
	return "", false
}

// accuse has membership examine a node after a request to it failed.
func (m *Member) accuse(node job.NodeID, err error) {
	if s, ok := sourceOf(err); ok {
		m.gossip.Report(membership.Evidence{Node: node, Source: s, Detail: err.Error()})
	}
}

// Answers has membership re-examine a node that it considers dead but that is sending requests.
func (m *Member) Answers(ref scheduler.NodeRef) { m.gossip.Reconsider(ref.Node, ref.Boot) }

// Late has membership probe a node that has missed one request for leases, or, if it is the
// leader, one heartbeat. That counts no more than an unanswered gossip ping, which may come
// much later: others have to agree.
func (m *Member) Late(ref scheduler.NodeRef) {
	m.gossip.Report(membership.Evidence{Node: ref.Node, Boot: ref.Boot, Source: membership.SourceProbe, Detail: "it is late"})
}

// Silent has membership examine a node whose pods ask the leader for no lease.
func (m *Member) Silent(ref scheduler.NodeRef) {
	m.gossip.Report(membership.Evidence{Node: ref.Node, Boot: ref.Boot, Source: membership.SourcePod, Detail: "its pods ask for no lease"})
}

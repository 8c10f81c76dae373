package nodeapi

import (
	"context"
	"net"

	"github.com/lampause/lampause/internal/api/podapi"
	"github.com/lampause/lampause/job"
)

// StandbyRequest has a node keep a pod on standby, and bring it forward: to the image of Epoch, which the node
// holds, or with From to the pod on that node. There Epoch is 0 while the ranks run.
type StandbyRequest struct {
	Spec   podapi.PodSpec `json:"spec"` // with the incarnation that it stands by for
	Epoch  job.Epoch      `json:"epoch,omitempty"`
	Digest string         `json:"digest,omitempty"` // of the image
	From   job.NodeID     `json:"from,omitempty"`
	Most   int64          `json:"most,omitempty"` // a difference of more bytes is not carried; 0 = any is
}

// StandbyReply says how much memory was carried, or is held of an image, and how much the standby lacks.
type StandbyReply struct {
	Bytes int64 `json:"bytes"`
	Lacks int64 `json:"lacks"`
}

// Dial opens a connection of its own to the node API of a node.
//
// Expected errors: ErrUnknownNode; those of the transport.
func (p *Peers) Dial(ctx context.Context, node job.NodeID) (net.Conn, error) {
	return p.dial(ctx, "tcp", net.JoinHostPort(string(node), "0"))
}

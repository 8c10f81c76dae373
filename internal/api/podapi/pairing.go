package podapi

import (
	"net/netip"

	"github.com/lampause/lampause/job"
)

// PathPair takes a POST of a PairRequest. A supervisor sends it to its lamd, which passes it through the lamd of the
// other node to the same path of the other supervisor. The leader takes no part.
const PathPair = "/v1/pair"

// PairRequest asks another pod, during OpPair, about the connections between two addresses.
type PairRequest struct {
	Header              // of the op
	From   job.PodIndex `json:"from"`
	To     job.PodIndex `json:"to"`
	Host   netip.Addr   `json:"host"` // of the pod To

	Local  netip.Addr `json:"local"` // as the pod From sees them
	Remote netip.Addr `json:"remote"`
	Sum    uint64     `json:"sum"`
}

// PairReply is the result of socket.Pairing.Compare.
type PairReply struct {
	Cancels bool   `json:"cancels,omitempty"`
	Marks   []byte `json:"marks,omitempty"`
}

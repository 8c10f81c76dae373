package podapi

import (
	"encoding/json"
	"net/netip"

	"github.com/lampause/lampause/job"
)

// PathFabric takes a POST of a FabricRequest, which goes the way of those of PathPair.
const PathFabric = "/v1/fabric"

// FabricRequest is what one pod's directory for --fabric ofi asks of another's.
type FabricRequest struct {
	Job      job.ID          `json:"job"`
	From     job.PodIndex    `json:"from"`
	To       job.PodIndex    `json:"to"`
	Host     netip.Addr      `json:"host"` // of the pod To
	Question json.RawMessage `json:"question"`
}

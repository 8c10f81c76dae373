package control

import (
	"context"

	"github.com/lampause/lampause/job"
)

// Spares is `lam spares`: what the next loss of a node would mean.
type Spares struct {
	Spares []Spare `json:"spares"` // living spares, and other nodes to which ranks would go
	Losses []Loss  `json:"losses"` // by node, then job
}

// Spare is a node of the pool that all jobs share.
type Spare struct {
	Node  job.NodeID   `json:"node"`
	Role  string       `json:"role"` // compute spare
	Slots int          `json:"slots"`
	Takes []job.NodeID `json:"takes"` // nodes whose ranks would go there if that node were the next to be lost
}

// Loss is what the loss of a node would mean for a job.
type Loss struct {
	Node  job.NodeID   `json:"node"`
	Job   job.ID       `json:"job"`
	Name  string       `json:"name"`
	Ranks []job.Rank   `json:"ranks"` // of the job on that node
	Fate  job.Fate     `json:"fate"`
	To    []job.NodeID `json:"to,omitempty"`  // where these ranks would go on
	Why   string       `json:"why,omitempty"` // why the job would not just go on
}

// Spares says what the next loss of a node would mean for the caller's jobs.
//
// Expected errors: *apierror.Error.
func (c *Client) Spares(ctx context.Context) (Spares, error) {
	var s Spares
	_, err := c.list(ctx, "/v1/spares", &s)
	return s, err
}

package control

import (
	"context"
	"net/http"
	"net/url"

	"github.com/lampause/lampause/job"
)

// Progress is how far the checkpoints, moves and recoveries under way have come. It is up to a second old.
type Progress struct {
	Steps      []ProgressStep `json:"steps"`                // in the order in which they begin; they may overlap
	Recovering bool           `json:"recovering,omitempty"` // ranks are being restored, and need not wait for a spare
}

// ProgressStep is one pass over the memory or the images, summed over the nodes.
type ProgressStep struct {
	Stage string `json:"stage"` // move write fetch verify copy store load
	Done  int64  `json:"done"`  // bytes
	Total int64  `json:"total"` // bytes; an estimate for nodes that have not begun
}

// Progress asks once for the progress of a job or, if id is 0, of the jobs that have ranks on nodes or are
// leaving them.
//
// Expected errors: *apierror.Error.
func (c *Client) Progress(ctx context.Context, id job.ID, nodes []job.NodeID) (p Progress, err error) {
	q := url.Values{}
	if id != 0 {
		q.Set("job", id.String())
	}
	for _, n := range nodes {
		q.Add("node", string(n))
	}
	err = c.call(ctx, request{method: http.MethodGet, path: "/v1/progress?" + q.Encode(), silence: readTimeout}, &p)
	return p, err
}

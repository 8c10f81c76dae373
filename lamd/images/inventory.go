package images

import (
	"context"
	"errors"
	"maps"
	"net/http"
	"slices"
	"time"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/peer/nodeapi"
	"github.com/lampause/lampause/scheduler"
)

// inventoryMax is short, as `lam jobs` waits that long for a node that hangs.
const inventoryMax = time.Second

// serveInventory lists the jobs that have a directory in this node's store.
func (k *Keeper) serveInventory(w http.ResponseWriter, _ *http.Request) {
	ids, err := k.store.Jobs()
	if err != nil {
		apierror.Write(w, err)
		return
	}
	nodeapi.WriteJSON(w, ids)
}

// inventory returns the nodes that store something of each job, among those that answer.
func (s *Stores) inventory(ctx context.Context) map[job.ID][]job.NodeID {
	ctx, cancel := context.WithTimeout(ctx, inventoryMax)
	defer cancel()
	nodes := s.Nodes()
	answers := make([][]job.ID, len(nodes))
	nodeapi.AtMost(len(nodes), len(nodes), func(i int) {
		if err := s.Peers.Call(ctx, nodes[i], http.MethodGet, "/v1/node/images", nil, &answers[i]); err != nil {
			s.Log.Warn().Err(err).Str("node", string(nodes[i])).Msg("images of node not known")
		}
	})
	where := map[job.ID][]job.NodeID{}
	for i, ids := range answers {
		for _, id := range ids {
			where[id] = append(where[id], nodes[i])
		}
	}
	return where
}

// Earlier returns the jobs that st does not know and of which the nodes hold a complete checkpoint,
// oldest first.
func (s *Stores) Earlier(ctx context.Context, st *scheduler.State) (jobs []scheduler.Job) {
	if job.ID(len(st.Jobs)) == st.LastJob { // nodes raise LastJob to what they store when they join
		return nil
	}
	where := s.inventory(ctx)
	for _, id := range slices.Sorted(maps.Keys(where)) {
		if st.Jobs[id] != nil || id > st.LastJob {
			continue
		}
		holders := Stores{Nodes: func() []job.NodeID { return where[id] }, Peers: s.Peers, Log: s.Log}
		if j, err := holders.Collect(ctx, id, 0); err == nil {
			jobs = append(jobs, j)
		}
	}
	return jobs
}

// DropEnded deletes the images of the jobs that have ended for good, and returns when they are gone.
//
// Expected errors: those of the nodes, joined.
func (s *Stores) DropEnded(ctx context.Context, st *scheduler.State) (err error) {
	for id, nodes := range s.inventory(ctx) {
		if !slices.Contains(forgotten(st, id, nil), 0) {
			continue
		}
		errs := make([]error, len(nodes))
		nodeapi.AtMost(len(nodes), len(nodes), func(i int) {
			errs[i] = s.Peers.Call(ctx, nodes[i], http.MethodPost, "/v1/node/drop", nodeapi.DropRequest{Job: id, Finished: st.Jobs[id].Finished()}, nil)
		})
		err = errors.Join(append(errs, err)...)
	}
	return err
}

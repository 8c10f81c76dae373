package images

import (
	"context"
	"errors"
	"net/http"
	"slices"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/base/wait"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/peer/nodeapi"
	"github.com/lampause/lampause/scheduler"
)

// roomEvery is how often a node looks at its free room while it holds a superseded epoch of a running job.
const roomEvery = 2 * nodeapi.LeaseRenew

// WatchRoom has superseded epochs collected when this node runs short of room, until ctx ends. The programs need
// it more than a fallback for a damaged image.
func (k *Keeper) WatchRoom(ctx context.Context, state func() *scheduler.State, leader *nodeapi.Leader) error {
	for {
		select {
		case <-k.sealed:
		case <-ctx.Done():
			return ctx.Err()
		}
		for holds := true; holds && wait.Sleep(ctx, wait.UntilTick(roomEvery)); { // the other nodes seal the epoch meanwhile
			holds = k.yield(ctx, state(), leader)
		}
	}
}

// yield looks once, and reports whether any running job has a superseded epoch here.
func (k *Keeper) yield(ctx context.Context, st *scheduler.State, leader *nodeapi.Leader) (holds bool) {
	if st == nil {
		return false
	}
	for id, j := range st.Jobs {
		if j.State.Final() || len(j.Epochs) < 2 || k.heldBytes(&j.Epochs[len(j.Epochs)-2]) == 0 {
			continue
		}
		holds = true
		dir, err := k.store.Job(id)
		if err != nil {
			continue
		}
		if dir.Crowded(k.heldBytes(j.Newest()), k.Memory) && j.Recovery == nil {
			asking, cancel := context.WithTimeout(ctx, nodeapi.ShortMax)
			err := leader.Call(asking, "/v1/node/collect", scheduler.Collect{Job: id, Before: j.Newest().Epoch}, nil)
			k.log.Debug().Err(err).Uint64("job", uint64(id)).Msg("room is short; asked to collect the superseded epoch")
			cancel()
		}
		_ = dir.Close() // read only
	}
	return holds
}

// heldBytes returns the size of the images of an epoch that this node holds. Where all stores are on one file
// system, the holders of the first image answer for all, which spares the file server the questions of the others.
func (k *Keeper) heldBytes(e *scheduler.Epoch) (bytes int64) {
	if k.common != "" {
		if len(e.Images) > 0 && slices.Contains(e.Images[0].Holders, k.self) {
			return sizeOf(e)
		}
		return 0
	}
	for i := range e.Images {
		if slices.Contains(e.Images[i].Holders, k.self) {
			bytes += e.Images[i].Written.Size()
		}
	}
	return bytes
}

// Routes registers what other nodes ask of the leader.
func (s *Stores) Routes(mux *http.ServeMux) { nodeapi.Handle(mux, "POST /v1/node/collect", s.collect) }

// collect takes epochs out of the log, and then their images from the nodes. One that misses that sweeps them.
func (s *Stores) collect(ctx context.Context, c scheduler.Collect) error {
	j := s.State().Jobs[c.Job]
	if j == nil {
		return nil
	}
	if j.Shared != nil {
		c.But = j.Shared.Storing
	}
	if err := s.Apply(ctx, scheduler.Command{Collect: &c}); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), claimMax) // large images outlast the request
	defer cancel()
	for _, e := range j.Epochs {
		if e.Epoch >= c.Before || e.Epoch == c.But {
			continue
		}
		var nodes []job.NodeID
		for i := range e.Images {
			nodes = append(nodes, e.Images[i].Holders...)
		}
		nodes = slices.DeleteFunc(slices.Compact(slices.Sorted(slices.Values(nodes))), job.NodeID.Shared)
		nodeapi.AtMost(askAtOnce, len(nodes), func(i int) {
			_ = s.Peers.Call(ctx, nodes[i], http.MethodPost, "/v1/node/drop", nodeapi.DropRequest{Job: c.Job, Epoch: e.Epoch}, nil)
		})
	}
	return nil
}

// sizeOf returns the size of all images of an epoch, which may be nil.
func sizeOf(e *scheduler.Epoch) (bytes int64) {
	for i := 0; e != nil && i < len(e.Images); i++ {
		bytes += e.Images[i].Written.Size()
	}
	return bytes
}

// fits refuses an epoch before any node has written of it, unless the directory has room for what it lacks of all.
//
// Expected errors: *apierror.Error.
func (v *saving) fits(ctx context.Context) error {
	r := v.request(nodeapi.SharedFits)
	lacks, err := v.eachImage(ctx, nodeapi.SharedLacks)
	if r.Size = lacks; err == nil {
		_, err = v.do(ctx, v.nodes, claimMax, r)
	}
	return err
}

// sharedOptions returns the limits for what a request writes.
func sharedOptions(r *nodeapi.SharedRequest) image.Options {
	return image.Options{Modest: true, Last: r.Last}
}

// explainShared tells the user of a lack of room in a shared directory.
func explainShared(dir *image.JobDir, err error) error {
	if disk, ok := errors.AsType[*image.DiskError](dir.ExplainFull(err, "")); ok {
		return apierror.New(apierror.NoSpace, "%w", disk)
	}
	return err
}

// makeRoom removes the superseded epochs of a shared directory that is short of room, if the request allows it.
func makeRoom(dir *image.JobDir, r *nodeapi.SharedRequest) error {
	if !r.Yield || len(r.Keep) < 2 || !dir.Crowded(r.Size, nil) {
		return nil
	}
	return newestOnly(dir, r.Keep)
}

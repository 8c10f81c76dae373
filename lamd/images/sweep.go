package images

import (
	"context"
	"slices"
	"time"

	"github.com/lampause/lampause/internal/base/wait"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/peer/nodeapi"
	"github.com/lampause/lampause/scheduler"
)

// sweepEvery is how often a node looks for images that the log does not count on any more.
// The leader has them dropped at once; this is for nodes that missed that request.
const sweepEvery = 30 * time.Second

// Sweep deletes, again and again until ctx ends, the images that the replicated
// state does not count on.
func (k *Keeper) Sweep(ctx context.Context, state func() *scheduler.State) error {
	for range wait.Ticks(ctx, sweepEvery) {
		k.sweep(ctx, state)
	}
	return ctx.Err()
}

// sweep looks once.
func (k *Keeper) sweep(ctx context.Context, state func() *scheduler.State) {
	jobs, err := k.store.Jobs()
	if err != nil {
		k.log.Warn().Err(err).Msg("images not swept")
		return
	}
	for _, id := range jobs {
		have, err := k.stored(id)
		if err != nil {
			k.log.Warn().Err(err).Uint64("job", uint64(id)).Msg("images not swept")
			continue
		}
		st := state() // after the directory: what is in it was there before
		for _, e := range forgotten(st, id, have) {
			k.log.Info().Uint64("job", uint64(id)).Uint64("epoch", uint64(e)).Msg("images that nothing counts on are deleted")
			if err := k.Drop(ctx, nodeapi.DropRequest{Job: id, Epoch: e, Finished: st.Jobs[id].Finished()}); err != nil {
				k.log.Warn().Err(err).Uint64("job", uint64(id)).Msg("images not swept")
			}
		}
	}
}

// stored lists the epochs of which something is stored here.
func (k *Keeper) stored(id job.ID) ([]job.Epoch, error) {
	dir, err := k.store.Job(id)
	if err != nil {
		return nil, err
	}
	defer func() { _ = dir.Close() }()
	infos, err := dir.Epochs()
	if err != nil {
		return nil, err
	}
	out := make([]job.Epoch, len(infos))
	for i, e := range infos {
		out[i] = e.Epoch
	}
	return out, nil
}

// forgotten returns the stored epochs of a job that nobody needs, epoch 0 for the whole
// job. The state may be old, as on a poorly connected node, so nothing is deleted that a
// newer state may count on. Jobs that the log does not know belong to earlier clusters, and
// a restart can bring them back. An epoch of the log stays even if the log knows of no
// copy: one may just have been made.
func forgotten(st *scheduler.State, id job.ID, have []job.Epoch) []job.Epoch {
	if st == nil {
		return nil
	}
	j := st.Jobs[id]
	switch {
	case j == nil:
		return nil
	case j.Retired && !j.KeepImages:
		return []job.Epoch{0}
	case j.State.Final() && !j.Retired:
		return nil // the end of the job drops them
	}
	return slices.DeleteFunc(slices.Clone(have), func(e job.Epoch) bool {
		return e > j.LastEpoch || j.Find(e) != nil || j.Tentative != nil && j.Tentative.Epoch == e || j.Recovery != nil && j.Recovery.Live == e
	})
}

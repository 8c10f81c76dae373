package record

import (
	"context"
	"slices"
	"time"

	"github.com/lampause/lampause/internal/base/wait"
	"github.com/lampause/lampause/journal/internal/store"
	"github.com/lampause/lampause/journal/internal/vfs"
)

// watch checks the free room every second, because most writes are not announced.
func (j *Recorder) watch(ctx context.Context) {
	for {
		j.mu.RLock()
		volumes := j.Volumes
		j.mu.RUnlock()
		for _, v := range volumes {
			v.Store.Space.Quota.Find()
		}
		if !wait.Sleep(ctx, wait.UntilTick(time.Second)) {
			return
		}
		j.dirs.clear()
		if !j.mu.TryRLock() {
			continue // the job is frozen
		}
		for _, v := range j.Volumes {
			if !j.Env.Found && v.IsInUse() {
				v.Store.Space.Ease()
				j.Env.Losses.FindRemoval(v.Store)
			}
		}
		j.mu.RUnlock()
	}
}

// IsInUse reports whether programs may need room. Before a restart, and from Flush until the
// files are back, none does, and the journals are needed most.
func (v *Volume) IsInUse() bool {
	if !v.InUse.Load() && v.Claim != "" {
		if all, _ := vfs.List(v.Store.Place.FD, ""); slices.Contains(all, v.Claim+store.PlayedSuffix) {
			v.InUse.Store(true)
		}
	}
	return v.InUse.Load()
}

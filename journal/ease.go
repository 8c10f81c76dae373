package journal

import (
	"context"
	"slices"
	"time"

	"github.com/lampause/lampause/internal/base/wait"
	"github.com/lampause/lampause/journal/internal/store"
	"github.com/lampause/lampause/journal/internal/vfs"
)

// watch checks the free room every second, because most writes are not announced.
func (j *Journal) watch(ctx context.Context) {
	for {
		j.mu.RLock()
		volumes := j.volumes
		j.mu.RUnlock()
		for _, v := range volumes {
			v.store.Space.Quota.Find()
		}
		if !wait.Sleep(ctx, wait.UntilTick(time.Second)) {
			return
		}
		j.dirs.clear()
		if !j.mu.TryRLock() {
			continue // the job is frozen
		}
		for _, v := range j.volumes {
			if !j.env.Found && v.isInUse() {
				v.store.Space.Ease()
				j.env.Losses.FindRemoval(v.store)
			}
		}
		j.mu.RUnlock()
	}
}

// isInUse reports whether programs may need room. Before a restart, and from Flush until the
// files are back, none does, and the journals are needed most.
func (v *volume) isInUse() bool {
	if !v.inUse.Load() && v.claim != "" {
		if all, _ := vfs.List(v.store.Place.FD, ""); slices.Contains(all, v.claim+store.PlayedSuffix) {
			v.inUse.Store(true)
		}
	}
	return v.inUse.Load()
}

package journal

import (
	"context"
	"slices"
	"time"
)

// watch checks the free room every second, because most writes are not announced.
func (j *Journal) watch(ctx context.Context) {
	tick := time.NewTicker(time.Second)
	defer tick.Stop()
	for {
		j.mu.RLock()
		volumes := j.volumes
		j.mu.RUnlock()
		for _, v := range volumes {
			v.store.space.quota.Find()
		}
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		j.dirs.clear()
		if !j.mu.TryRLock() {
			continue // the job is frozen
		}
		for _, v := range j.volumes {
			if !j.env.found && v.isInUse() {
				v.store.space.ease()
				j.env.tracker.findRemoval(v.store)
			}
		}
		j.mu.RUnlock()
	}
}

// isInUse reports whether programs may need room. Before a restart, and from Flush until the
// files are back, none does, and the journals are needed most.
func (v *volume) isInUse() bool {
	if !v.inUse.Load() && v.claim != "" {
		if all, _ := list(v.store.place.fd, ""); slices.Contains(all, v.claim+played) {
			v.inUse.Store(true)
		}
	}
	return v.inUse.Load()
}

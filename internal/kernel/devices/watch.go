package devices

import (
	"bytes"
	"context"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"time"

	"github.com/lampause/lampause/internal/kernel/procfs"
)

const (
	lookEvery = time.Second
	lookShare = 200 // looks may take 1/lookShare of the time
	// heldLooks is how many looks in a row must find a GPU open. To list the hardware, hwloc opens it for a moment.
	heldLooks = 3
)

// WatchGPUs warns once, as soon as a process keeps a GPU open, and returns then or when ctx ends. On a machine without a
// GPU it returns at once. processes returns whose each process is, such as "rank 3", by pid.
func WatchGPUs(ctx context.Context, processes func() (map[int]string, error), warn func(text string)) {
	if !hasGPU() {
		return
	}
	var seen sightings
	for pause := lookEvery; ; {
		select {
		case <-ctx.Done():
			return
		case <-time.After(pause):
		}
		begin := time.Now()
		whose, _ := processes() // none: they have ended
		if text := seen.look(whose); text != "" {
			warn(text)
			return
		}
		pause = min(max(lookEvery, lookShare*time.Since(begin)), 10*lookEvery)
	}
}

func hasGPU() bool {
	// NVIDIA's device files may be made at their first use.
	return slices.ContainsFunc([]string{"/dev/nvidia*", "/proc/driver/nvidia", "/dev/kfd", "/dev/dri/renderD*"}, func(pattern string) bool {
		found, _ := filepath.Glob(pattern) // it is well-formed
		return len(found) > 0
	})
}

// sightings counts, by pid, the last looks that have all found a GPU open.
type sightings map[int]int

func (s *sightings) look(whose map[int]string) (warning string) {
	now := sightings{}
	for _, pid := range slices.Sorted(maps.Keys(whose)) {
		open, _ := Open(pid, func(path string) bool { return GPU(path) != "" }) // none: it has ended
		if len(open) == 0 {
			continue
		}
		if now[pid] = (*s)[pid] + 1; now[pid] >= heldLooks {
			path := slices.Min(slices.Collect(maps.Values(open)))
			name, _ := procfs.Read(pid, "comm") // for people only
			return fmt.Sprintf("%s (%s) has opened %s, %s: no checkpoint can be taken while it is open", whose[pid], bytes.TrimSpace(name), GPU(path), path)
		}
	}
	*s = now
	return ""
}

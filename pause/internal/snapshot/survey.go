package snapshot

import (
	"context"
	"fmt"
	"sync"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/pause/internal/memory"
	"github.com/lampause/lampause/pause/internal/tree"
	"github.com/lampause/lampause/process"
	"github.com/lampause/lampause/process/placement"
)

// Survey describes frozen processes as far as a standby needs it, and scans their bulk, which it returns by
// their pids in the pod. The snapshot has neither pages nor descriptors.
func Survey(ctx context.Context, g *tree.Tree, pool *memory.Pool) (_ *Snapshot, _ map[int]*memory.Bulk, err error) {
	s, found := &Snapshot{Tree: g}, map[int]*memory.Bulk{}
	var mu sync.Mutex // guards found
	s.Procs, err = tree.Gather(g.List(), func(q *tree.Process) (*Process, error) {
		c := &Process{PID: q.PID, Rank: q.Rank}
		var b *memory.Bulk
		err := q.Tracer.Do(func() (err error) {
			b, err = pool.Survey(ctx, q, &c.Image, func(maps []procfs.Map) error {
				if err := describeMaps(maps, &c.Image); err != nil {
					return err
				}
				return q.Frozen.LeaveVDSO(ctx, process.VDSO(maps))
			})
			if err == nil {
				err = captureProcess(ctx, q, c, nil)
			}
			if err != nil {
				return err
			}
			return placement.Record(ctx, q.Frozen, &c.Image, func() []kernel.Range { return b.Present })
		})
		if err != nil {
			return nil, fmt.Errorf("rank %d: %w", q.Rank, err)
		}
		mu.Lock()
		defer mu.Unlock()
		found[c.Image.PID] = b
		return c, nil
	})
	if err != nil {
		return nil, nil, err
	}
	s.noteParents()
	s.Shared.Clock, err = readClock(ctx, g.List())
	return s, found, err
}

// describeMaps sets im.Maps.
func describeMaps(maps []procfs.Map, im *image.Process) error {
	for i := range maps {
		v, why := process.Describe(&maps[i])
		if why != "" {
			return &tree.Refusal{Obstacles: []string{why}}
		}
		im.Maps = append(im.Maps, v)
	}
	return nil
}

// Bulk returns the bulk of the processes, by their pids in the pod.
func (s *Snapshot) Bulk() map[int]*memory.Bulk {
	all := map[int]*memory.Bulk{}
	for _, c := range s.Procs {
		all[c.Image.PID] = c.Pages.Bulk()
	}
	return all
}

// Shape returns what anonmem.Outline says of the processes.
func (s *Snapshot) Shape() (_ *image.Manifest, err error) {
	m := &image.Manifest{Clock: s.Shared.Clock, Containers: s.Shared.Containers, Ranks: map[job.Rank]int{}}
	for _, c := range s.Procs {
		m.Processes = append(m.Processes, c.Image)
		if c.Image.PPID == 0 {
			m.Ranks[c.Rank] = c.Image.PID
		}
	}
	m.Host, err = image.LocalHost()
	return m, err
}

package rollback

import (
	"context"
	"errors"
	"slices"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/pause/internal/memory"
	"github.com/lampause/lampause/pause/internal/snapshot"
	"github.com/lampause/lampause/pause/internal/tree"
	"github.com/lampause/lampause/process"
)

// Loaded is what Load has done, by pid.
type Loaded map[int]memory.Frozen

// Load restores threads, mappings and anonymous pages ahead of Run, except in processes that share a mapping of
// a covered file. The result is valid after an error too.
func (rb *Rollback) Load(ctx context.Context, covered func(path string) bool) (Loaded, error) {
	snap, loaded := rb.snap, Loaded{}
	// A process forked after the epoch may share memory with its parent and write to it when it ends.
	if len(rb.group.List()) != len(snap.Procs) || rb.hasContainers() {
		return loaded, nil
	}
	if rb.checkProcesses(ctx); len(rb.lost.ranks) > 0 {
		return loaded, rb.lost.err()
	}
	// Shared memory that one process must map again may survive only in a mapping that another must drop.
	lists, err := tree.Gather(snap.Procs, func(c *snapshot.Process) ([]image.Mapping, error) { return process.Unmapped(c.PID, &c.Image) })
	if err != nil || slices.ContainsFunc(slices.Concat(lists...), func(m image.Mapping) bool { return m.Object != 0 }) {
		return loaded, err
	}
	if err := rb.stopDevices(ctx); err != nil {
		return loaded, err
	}
	rb.plan(nil)
	rb.each(func(j *processRollback) error {
		if j.c.Image.SharesFile(covered) {
			return nil
		}
		return errors.Join(j.layout(ctx), j.waitPages())
	})
	for _, j := range rb.jobs {
		if !rb.lost.has(j.c.Rank) {
			loaded[j.c.PID] = memory.Frozen{Maps: j.since.Maps, Loaded: j.written}
		}
	}
	return loaded, rb.lost.err()
}

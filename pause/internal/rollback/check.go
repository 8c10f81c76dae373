package rollback

import (
	"context"
	"errors"
	"fmt"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/pause/internal/fdtable"
	"github.com/lampause/lampause/pause/internal/snapshot"
	"github.com/lampause/lampause/pause/internal/tree"
	"github.com/lampause/lampause/process"
	"github.com/lampause/lampause/process/fdkind"
	"github.com/lampause/lampause/process/ptrace"
)

// checkBack looks for obstacles to a rollback before anything is changed, and adds the ranks that cause
// them to lost. Every error is a *tree.Refusal, because the processes are untouched.
func (rb *Rollback) checkBack(ctx context.Context) error {
	if rb.hasContainers() {
		no := &tree.Refusal{Obstacles: []string{"processes in containers cannot be rolled back in place, only restarted from their checkpoint"}}
		rb.lost.all(rb.snap, no)
		return rb.lost.err()
	}
	err := fdtable.Check(rb.epoch(), rb.group.PIDs())
	if no := new(tree.Refusal); err != nil && !errors.As(err, &no) {
		return errors.Join(err, &tree.Refusal{Obstacles: []string{err.Error()}})
	}
	if err != nil {
		return err
	}
	if rb.checkProcesses(ctx); len(rb.lost.ranks) == 0 {
		rb.checkGroups()
		checkMapped(rb.snap, rb.lost)
		checkUnmapped(rb.snap, rb.lost)
		rb.epoch().CheckPidfds(rb.lost.add)
	}
	if len(rb.lost.ranks) == 0 {
		err = rb.endAllAgain(ctx)
	}
	if len(rb.lost.ranks) == 0 {
		return nil
	}
	return errors.Join(rb.lost.refusal(), err)
}

// hasContainers reports whether the epoch has containers, or a later one would leave the server of its image behind.
func (rb *Rollback) hasContainers() bool {
	return len(rb.snap.Shared.Containers) > 0 || len(rb.group.Servers()) > 0
}

// checkProcesses finds the processes of the epoch that have ended, lost their terminal, or made another
// irreversible change since then.
func (rb *Rollback) checkProcesses(ctx context.Context) {
	ptrace.Each(rb.snap.Procs, func(_ int, c *snapshot.Process) {
		q := rb.group.Known(c.PID)
		if q == nil || q.Frozen == nil {
			rb.lost.add(c.Rank, fmt.Errorf("process %d has ended since the checkpoint: %w", c.PID, kernel.ErrGone))
			return
		}
		err := process.CheckBack(ctx, q.Frozen, &c.Image)
		if err == nil {
			err = fdtable.KeepsTerminal(c.PID, &c.Image)
		}
		if err != nil {
			rb.lost.add(c.Rank, fmt.Errorf("process %d: %w", c.PID, err))
		}
	})
}

// checkMapped finds nameless files that were open and mapped at the epoch and that no process has open
// any more: a recreated file would not be the mapped one. Nor would a live file be the one that other pods restore.
func checkMapped(snap *snapshot.Snapshot, lost *losses) {
	var open map[fdkind.FileKey]bool // looked up when it is needed
	for _, c := range snap.Procs {
		for _, fd := range c.Image.FDs {
			id := snap.Shared.Descriptions[fd.Desc-1].Object
			if id == 0 {
				continue
			}
			o := snap.Objects[id-1]
			if o.SharedPath != "" {
				lost.add(c.Rank, fmt.Errorf("process %d shares the deleted file %s with another node", c.PID, o.Name))
				return
			}
			if o.Kind != image.ObjectMemfd && o.Kind != image.ObjectDeleted {
				continue
			}
			if now, err := fdtable.LeadsTo(c.PID, fd.Num); err == nil && now == o.Key || !isMapped(snap, id) { // openNow reports the error
				continue
			}
			if open == nil {
				var err error
				if open, err = openNow(snap); err != nil {
					lost.add(c.Rank, err)
					return
				}
			}
			if !open[o.Key] {
				lost.add(c.Rank, fmt.Errorf("process %d has closed %s since the checkpoint, which has no name and is mapped", c.PID, o.Label()))
				return
			}
		}
	}
}

// openNow returns the files that the processes of an epoch have open now.
func openNow(s *snapshot.Snapshot) (map[fdkind.FileKey]bool, error) {
	open := map[fdkind.FileKey]bool{}
	for _, c := range s.Procs {
		fds, err := procfs.FDs(c.PID)
		for i := 0; err == nil && i < len(fds); i++ {
			var file fdkind.FileKey
			file, err = fdtable.LeadsTo(c.PID, fds[i])
			open[file] = true
		}
		if err != nil {
			return nil, fmt.Errorf("process %d: its descriptors cannot be read: %w", c.PID, err)
		}
	}
	return open, nil
}

// stopDevices comes before any page is put back. A rank is lost if a device could still write to it.
func (rb *Rollback) stopDevices(ctx context.Context) error {
	if err := rb.group.CloseRDMA(ctx); err != nil {
		rb.lost.all(rb.snap, err)
		return rb.lost.err()
	}
	for _, q := range rb.group.List() {
		if err := q.Unpinned(); err != nil {
			rb.lost.add(q.Rank, fmt.Errorf("process %d: %w", q.PID, err))
		}
	}
	return rb.lost.err()
}

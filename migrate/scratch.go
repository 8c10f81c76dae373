package migrate

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/process"
	"github.com/lampause/lampause/process/scratch"
)

// planScratch decides about the names that the job created and that exist on this node. It refuses a file that
// may be somebody else's before it changes any but the job's own leftovers.
//
// Expected errors: image.ErrMismatch.
func (b *builder) planScratch(ctx context.Context) error {
	t := b.cfg.Scratch
	if t == nil {
		return nil
	}
	files := &scratch.Restorer{Root: b.root, Pages: b.r.Scratch()}
	staged, sameDir := slices.Concat(t.Scope.PerJob, t.Staged), map[string]bool{}
	inUse, linked := b.changedScratch()
	left, err := t.Reclaim(ctx, b.m)
	if err != nil {
		return err
	}
	var stale []string
	switch {
	case len(left.Doubtful) == 0, b.cfg.OnConflict == job.ConflictKeep:
	case b.cfg.OnConflict == job.ConflictSetAside:
		stale = left.Doubtful
	default:
		return fmt.Errorf("%w: an interrupted run of the job may have left %s on this node (remove it, or pass --keep-changed)", image.ErrMismatch, left.Doubtful[0])
	}
	for i := range b.m.Places {
		at := &b.m.Places[i]
		if at.ID != "" {
			sameDir[at.Path] = at.ID == scratch.DirID(b.root+at.Path)
		}
		if !at.Created || isMissing(b.root, at.Path) || job.Within(at.Path, stale) {
			continue
		}
		switch {
		case job.Within(at.Path, staged), b.restored[at.Path], left.Outdated[at.Path], sameDir[at.Path]: // the journal leaves a directory's times changed
			b.restored[at.Path] = true
		case linked[at.Data], inUse[at.Path]:
		case sameDir[filepath.Dir(at.Path)]: // the journal has dealt with it
		case at.Whole && t.Scope.Unique(at.Path, at.Mode): // left by an earlier run
			stale = append(stale, at.Path)
		case at.Data == 0, b.cfg.OnConflict == job.ConflictKeep, files.Equal(ctx, at):
		case b.cfg.OnConflict == job.ConflictSetAside, t.Scope.Unique(at.Path, at.Mode):
			stale = append(stale, at.Path)
		default:
			return fmt.Errorf("%w: this node has another file in the place of the job's scratch file %s (remove it, or pass --set-aside-changed)", image.ErrMismatch, at.Path)
		}
	}
	for _, path := range stale {
		if err := process.MoveAway(b.root, path, b.note); err != nil {
			return err
		}
	}
	return nil
}

// changedScratch marks the files as restored that the job has changed on this node since the epoch. It returns
// the directories above them, and their addresses, which their other names share.
func (b *builder) changedScratch() (dirs map[string]bool, data map[uint64]bool) {
	dirs, data = map[string]bool{}, map[uint64]bool{}
	for _, at := range slices.Backward(b.m.Places) {
		if j := b.cfg.Scratch.Journal; at.Created && j != nil && j.ChangedScratch(at.Path) {
			b.restored[at.Path], data[at.Data] = true, at.Data != 0
		}
		if b.restored[at.Path] || dirs[at.Path] {
			dirs[filepath.Dir(at.Path)] = true
		}
	}
	return dirs, data
}

// fillScratch gives the scratch files that are restored their contents.
func (b *builder) fillScratch(ctx context.Context) error {
	files, done := &scratch.Restorer{Root: b.root, Pages: b.r.Scratch(), Permit: b.cfg.Permit}, map[uint64]bool{}
	for i := range b.m.Places {
		at := &b.m.Places[i]
		if at.Data == 0 || !b.placed(at.Path) || done[at.Data] {
			continue
		}
		done[at.Data] = true
		err := files.Restore(ctx, at)
		if err == nil { // a program may be executed before finishPlaces
			err = b.setPlace(at)
		}
		if errors.Is(err, unix.ENOSPC) || errors.Is(err, unix.EDQUOT) { // another node may have room
			return fmt.Errorf("%w: %w", image.ErrMismatch, err)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

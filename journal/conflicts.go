package journal

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal/internal/record"
)

// Conflicts lists the files that keep a job from being restarted at an epoch, because somebody else has
// changed them. It changes no file. Missing journals have no conflicts.
//
// Expected errors: as Open.
func Conflicts(cfg Config, to job.Epoch) ([]job.Conflict, error) {
	j, err := Find(cfg)
	if errors.Is(err, fs.ErrNotExist) {
		return LostDirs(cfg), nil
	}
	if err != nil {
		return nil, err
	}
	all, err := j.conflicts(context.Background(), to)
	return all, errors.Join(err, j.Close())
}

func (j *Journal) conflicts(ctx context.Context, to job.Epoch) (all []job.Conflict, err error) {
	lost, _ := lostTrees(j, to)
	for _, t := range lost {
		if unix.Access(t.Root, unix.F_OK) == nil { // else this host may lack the file system
			all = append(all, job.Conflict{Path: t.Place, What: "was removed: it is the journal of the job's files in " + t.Root})
		}
	}
	for _, v := range j.Volumes {
		if !v.Store.Has(to) {
			continue
		}
		found, err := j.rollbackOf(v).Conflicts(ctx, to)
		if all = append(all, found...); err != nil {
			return nil, fmt.Errorf("journal: %s: %w", v.Store.Place.Path, err)
		}
		found, err = j.logsOf(v).Conflicts(to)
		if all = append(all, found...); err != nil {
			return nil, fmt.Errorf("journal: %w", err)
		}
	}
	slices.SortStableFunc(all, func(a, b job.Conflict) int { return cmp.Compare(a.Path, b.Path) })
	return slices.CompactFunc(all, func(a, b job.Conflict) bool { return a.Path == b.Path }), nil
}

// refuse returns a *job.ConflictError if there are conflicts. Once another node has the claim it has found
// none, and what this one sees is its playback.
func (j *Journal) refuse(ctx context.Context, to job.Epoch, claim string) error {
	found, err := j.conflicts(ctx, to)
	for _, v := range j.Volumes {
		if claims, _ := v.Store.Links(record.Claimed); slices.Contains(claims, record.Claimed+claim) {
			return nil
		}
	}
	if err == nil && len(found) > 0 {
		return &job.ConflictError{Conflicts: found}
	}
	return err
}

// LockedSinceStop returns those of some files that other jobs are known to have locked since this one stopped.
func LockedSinceStop(c Config, files []string) (locked []string) {
	if len(files) == 0 || len(c.Dirs) == 0 {
		return nil
	}
	j, err := Find(c)
	if err != nil {
		return nil // the rollback reports that
	}
	defer func() { _ = j.Close() }() // nothing was written
	for _, name := range files {
		fd, err := unix.Open(name, unix.O_PATH|unix.O_CLOEXEC, 0)
		if err != nil {
			continue
		}
		if f, ok := record.LookInVolumes(j.Volumes, fd); ok && j.Stores[0].Neighbours.LockedSinceStop(f.ID) {
			locked = append(locked, name)
		}
		_ = unix.Close(fd) // O_PATH
	}
	return locked
}

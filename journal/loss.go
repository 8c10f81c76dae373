package journal

import (
	"context"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal/internal/store"
	"github.com/lampause/lampause/journal/internal/vfs"
)

// AwaitLoss returns the newest loss that this process has met, once that supersedes known or ctx has ended. It never
// waits for a disk.
func (j *Journal) AwaitLoss(ctx context.Context, known job.JournalLoss) job.JournalLoss {
	return j.Env.Losses.AwaitLoss(ctx, known)
}

// ReadLoss returns a loss that affects a rollback to an epoch, as far as this host can read the job's journals. It
// changes nothing, and may be called while the job runs. Recurs is not stored.
func ReadLoss(c Config, to job.Epoch) job.JournalLoss {
	for _, place := range c.AllPlaces() {
		names, _ := vfs.List(unix.AT_FDCWD, place) // most places do not exist
		for _, name := range names {
			n, ok := store.EpochNamed(strings.TrimPrefix(name, store.VoidPrefix))
			if !ok || n < to {
				continue
			}
			if reason := store.ReadEpochLoss(place, name); reason != "" {
				return job.JournalLoss{Epoch: n, Reason: reason}
			}
			if slices.Contains(c.Places(), place) && !slices.Contains(names, store.EpochName(to)) {
				return job.JournalLoss{Epoch: to, Reason: store.DescribeRemoval(place)}
			}
		}
	}
	return job.JournalLoss{}
}

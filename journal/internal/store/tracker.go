package store

import (
	"context"
	"os"
	"path"
	"slices"
	"strings"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/base/wait"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal/internal/vfs"
)

// LossTracker keeps the newest loss of this process, so that its job can take a checkpoint. Safe for concurrent use.
type LossTracker struct {
	changed wait.Signal // of newest

	mu        sync.Mutex
	epoch     job.Epoch // that was last begun or restored
	committed job.Epoch // the newest that is known to have a checkpoint
	volumes   []*Volume // that had a journal of it then
	beginning bool      // the open files are being saved
	newest    job.JournalLoss
}

// Loss returns the newest loss that this process has met. It never waits for a disk.
func (t *LossTracker) Loss() job.JournalLoss {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.newest
}

// AwaitLoss is Loss, once that supersedes known or ctx has ended.
func (t *LossTracker) AwaitLoss(ctx context.Context, known job.JournalLoss) job.JournalLoss {
	for {
		changed := t.changed.Next()
		if loss := t.Loss(); loss.Supersedes(known) || !wait.For(ctx, changed) {
			return loss
		}
	}
}

// TrackEpoch makes an epoch the current one. Until done is called, losses are those of the checkpoint itself.
func (t *LossTracker) TrackEpoch(n job.Epoch, volumes []*Volume) (done func()) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.epoch, t.volumes, t.beginning = n, volumes, true
	return func() {
		t.mu.Lock()
		defer t.mu.Unlock()
		t.beginning = false
	}
}

// TrackRollback follows a rollback.
func (t *LossTracker) TrackRollback(n job.Epoch, volumes []*Volume) {
	t.TrackEpoch(n, slices.DeleteFunc(slices.Clone(volumes), func(v *Volume) bool { return !v.Has(n) }))()
	t.TrackCommit()
}

// TrackCommit notes that the current epoch has a checkpoint.
func (t *LossTracker) TrackCommit() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.committed = t.epoch
}

// isFallback reports whether an epoch is needed only if a later checkpoint cannot be used.
func (t *LossTracker) isFallback(n job.Epoch) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return n < t.committed
}

func (t *LossTracker) currentEpoch() job.Epoch {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.epoch
}

// RecordLoss notes a loss in the journal of an epoch.
func (t *LossTracker) RecordLoss(n job.Epoch, reason string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if loss := (job.JournalLoss{Epoch: n, Reason: reason, Recurs: t.beginning && n == t.epoch}); loss.Supersedes(t.newest) {
		t.newest = loss
		t.changed.Broadcast()
	}
}

// FindRemoval records a loss if somebody has removed the current journal of a volume.
func (t *LossTracker) FindRemoval(v *Volume) {
	t.mu.Lock()
	n, had := t.epoch, slices.Contains(t.volumes, v) && !t.newest.Affects(t.epoch)
	t.mu.Unlock()
	if had && vfs.Vanished(unix.Fstatat(v.Place.FD, path.Join(EpochName(n), Whole), &unix.Stat_t{}, 0)) {
		t.RecordLoss(n, DescribeRemoval(v.Place.Path))
	}
}

// DescribeRemoval returns the reason of a loss of whole journals in a place.
func DescribeRemoval(place string) string {
	return "parts of the journal " + place + " were removed, or given up for lack of room"
}

// ReadEpochLoss returns what the journal of one epoch lacks, "" for nothing.
func ReadEpochLoss(place, epoch string) string {
	dir := path.Join(place, epoch)
	ids, _ := vfs.List(unix.AT_FDCWD, path.Join(dir, Losses)) // then whole decides
	for _, id := range slices.Sorted(slices.Values(ids)) {
		if text, err := os.Readlink(path.Join(dir, Losses, id)); err == nil && !strings.HasPrefix(text, InDoubt) {
			return text
		}
	}
	if _, err := os.Lstat(path.Join(dir, Whole)); vfs.Absent(err) || isVoid(epoch) {
		return DescribeRemoval(place)
	}
	return ""
}

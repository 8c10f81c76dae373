package journal

import (
	"os"
	"path"
	"slices"
	"strings"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/job"
)

// lossTracker keeps the newest loss of this process, so that its job can take a checkpoint. Safe for concurrent use.
type lossTracker struct {
	mu        sync.Mutex
	epoch     job.Epoch     // that was last begun or restored
	committed job.Epoch     // the newest that is known to have a checkpoint
	volumes   []*diskVolume // that had a journal of it then
	beginning bool          // the open files are being saved
	newest    job.JournalLoss
}

// Loss returns the newest loss that this process has met. It never waits for a disk.
func (t *lossTracker) Loss() job.JournalLoss {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.newest
}

// trackEpoch makes an epoch the current one. Until done is called, losses are those of the checkpoint itself.
func (t *lossTracker) trackEpoch(n job.Epoch, volumes []*diskVolume) (done func()) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.epoch, t.volumes, t.beginning = n, volumes, true
	return func() {
		t.mu.Lock()
		defer t.mu.Unlock()
		t.beginning = false
	}
}

// trackRollback follows a rollback.
func (t *lossTracker) trackRollback(n job.Epoch, volumes []*diskVolume) {
	t.trackEpoch(n, slices.DeleteFunc(slices.Clone(volumes), func(v *diskVolume) bool { return !v.has(n) }))()
	t.trackCommit()
}

// trackCommit notes that the current epoch has a checkpoint.
func (t *lossTracker) trackCommit() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.committed = t.epoch
}

// isFallback reports whether an epoch is needed only if a later checkpoint cannot be used.
func (t *lossTracker) isFallback(n job.Epoch) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return n < t.committed
}

func (t *lossTracker) currentEpoch() job.Epoch {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.epoch
}

// recordLoss notes a loss in the journal of an epoch.
func (t *lossTracker) recordLoss(n job.Epoch, reason string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if loss := (job.JournalLoss{Epoch: n, Reason: reason, Recurs: t.beginning && n == t.epoch}); loss.Supersedes(t.newest) {
		t.newest = loss
	}
}

// findRemoval records a loss if somebody has removed the current journal of a volume.
func (t *lossTracker) findRemoval(v *diskVolume) {
	t.mu.Lock()
	n, had := t.epoch, slices.Contains(t.volumes, v) && !t.newest.Affects(t.epoch)
	t.mu.Unlock()
	if had && vanished(unix.Fstatat(v.place.fd, path.Join(epochName(n), whole), &unix.Stat_t{}, 0)) {
		t.recordLoss(n, describeRemoval(v.place.path))
	}
}

// describeRemoval returns the reason of a loss of whole journals in a place.
func describeRemoval(place string) string {
	return "parts of the journal " + place + " were removed, or given up for lack of room"
}

// readEpochLoss returns what the journal of one epoch lacks, "" for nothing.
func readEpochLoss(place, epoch string) string {
	dir := path.Join(place, epoch)
	ids, _ := list(unix.AT_FDCWD, path.Join(dir, losses)) // then whole decides
	for _, id := range slices.Sorted(slices.Values(ids)) {
		if text, err := os.Readlink(path.Join(dir, losses, id)); err == nil && !strings.HasPrefix(text, inDoubt) {
			return text
		}
	}
	if _, err := os.Lstat(path.Join(dir, whole)); absent(err) || isVoid(epoch) {
		return describeRemoval(place)
	}
	return ""
}

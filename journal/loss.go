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
	epoch     job.Epoch // that was last begun or restored
	committed job.Epoch // the newest that is known to have a checkpoint
	volumes   []*volume // that had a journal of it then
	beginning bool      // the open files are being saved
	newest    job.JournalLoss
}

// Loss returns the newest loss that this process has met. It never waits for a disk.
func (t *lossTracker) Loss() job.JournalLoss {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.newest
}

// trackEpoch makes an epoch the current one. Until done is called, losses are those of the checkpoint itself.
func (t *lossTracker) trackEpoch(n job.Epoch, volumes []*volume) (done func()) {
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
func (t *lossTracker) trackRollback(n job.Epoch, volumes []*volume) {
	t.trackEpoch(n, slices.DeleteFunc(slices.Clone(volumes), func(v *volume) bool { return !v.has(n) }))()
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

// findRemoval records a loss if somebody has removed the current journal of a volume. The caller holds Journal.mu.
func (t *lossTracker) findRemoval(v *volume) {
	t.mu.Lock()
	n, had := t.epoch, slices.Contains(t.volumes, v) && !t.newest.Affects(t.epoch)
	t.mu.Unlock()
	if had && vanished(unix.Fstatat(v.place.fd, path.Join(epochName(n), whole), &unix.Stat_t{}, 0)) {
		t.recordLoss(n, describeRemoval(v.place.path))
	}
}

func describeRemoval(place string) string {
	return "parts of the journal " + place + " were removed, or given up for lack of room"
}

// ReadLoss returns a loss that affects a rollback to an epoch, as far as this host can read the job's journals. It
// changes nothing, and may be called while the job runs. Recurs is not stored.
func ReadLoss(c Config, to job.Epoch) job.JournalLoss {
	for _, place := range c.allPlaces() {
		names, _ := list(unix.AT_FDCWD, place) // most places do not exist
		for _, name := range names {
			n, ok := epochNamed(strings.TrimPrefix(name, voidPrefix))
			if !ok || n < to {
				continue
			}
			if reason := readEpochLoss(place, name); reason != "" {
				return job.JournalLoss{Epoch: n, Reason: reason}
			}
			if slices.Contains(c.places(), place) && !slices.Contains(names, epochName(to)) {
				return job.JournalLoss{Epoch: to, Reason: describeRemoval(place)}
			}
		}
	}
	return job.JournalLoss{}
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

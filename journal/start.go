package journal

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/job"
)

// Start begins epoch 0, which preserves the files as they are before the job runs. Each node calls it
// before it starts a process; those of other nodes may run already.
//
// Expected errors: those of the file system.
func (j *Journal) Start(ctx context.Context) error {
	defer j.standStill()()
	var errs []error
	for _, v := range j.volumes {
		v.inUse.Store(true)
		if err := v.begin(ctx, 0); err != nil {
			errs = append(errs, fmt.Errorf("files in %s cannot be rolled back before the first checkpoint: %w", v.roots[0].path, err))
		}
	}
	return errors.Join(errs...)
}

// toStart names a link that makes the length 1 of the file playing stand for epoch 0, as the length 0
// means that no playback is unfinished.
func toStart() string { return path.Join(epochName(0), playing) }

// markTarget records in mark that a playback to an epoch is unfinished.
func (v *volume) markTarget(mark *os.File, to job.Epoch) error {
	var err error
	switch {
	case to == 0:
		err = v.j.disk.symlink("-", v.place.fd, toStart())
	case v.has(0):
		if err = v.j.disk.unlink(v.place.fd, toStart()); vanished(err) {
			err = nil
		}
	}
	if err != nil && !errors.Is(err, unix.EEXIST) {
		return err
	}
	return v.j.disk.truncate(mark, int64(max(to, 1))) //nolint:gosec // far from the limit
}

// markedTarget is the inverse of markTarget, for a mark that is not empty.
func (v *volume) markedTarget(length int64) (job.Epoch, error) {
	if length == 1 {
		if _, err := readLink(v.place.fd, toStart()); !vanished(err) {
			return 0, err
		}
	}
	return job.Epoch(length), nil //nolint:gosec // a length
}

package playback

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"path"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal/internal/store"
	"github.com/lampause/lampause/journal/internal/vfs"
)

var errFinal = errors.New("the journals are being removed")

// MarkPlaying keeps the journals from being removed until the file is closed.
func (r Rollback) MarkPlaying(ctx context.Context) (*os.File, error) {
	f, err := r.v.OpenFile(store.Playing)
	if err != nil {
		return nil, err
	}
	busy := func() bool { return errors.Is(vfs.LockFile(f, unix.F_WRLCK), unix.EAGAIN) }
	if !busy() {
		return f, nil
	}
	if vfs.LockFile(f, unix.F_RDLCK) == nil {
		return nil, errors.Join(errFinal, f.Close())
	}
	// A lost node may hold the lock for some time, though its playback has ended.
	if vfs.Poll(ctx, func() bool { return !busy() }); !busy() {
		return f, nil
	}
	var st unix.Stat_t
	if err := errors.Join(unix.Fstat(int(f.Fd()), &st), f.Close()); err != nil {
		return nil, err
	}
	return r.replaceMark(st.Size)
}

// replaceMark replaces the file that a lost node has locked. At every moment there is a file that
// gives the epoch.
func (r Rollback) replaceMark(size int64) (*os.File, error) {
	d, tmp := r.v.Disk, store.Playing+"-"+rand.Text()
	f, err := d.Create(r.v.Place.FD, tmp, 0)
	if err != nil {
		return nil, err
	}
	_ = vfs.LockFile(f, unix.F_WRLCK)
	if err = d.Truncate(f, size); err == nil {
		err = d.Rename(r.v.Place.FD, tmp, r.v.Place.FD, store.Playing, 0)
	}
	if err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return f, nil
}

// Finish completes a playback that was killed, and blocks new playbacks until the file is closed.
func (r Rollback) Finish() (*os.File, error) {
	for {
		f, err := r.v.OpenFile(store.Playing)
		if err != nil {
			return nil, err
		}
		alone := vfs.LockFile(f, unix.F_WRLCK)
		if errors.Is(alone, unix.EAGAIN) && vfs.LockFile(f, unix.F_RDLCK) != nil {
			return nil, errors.Join(store.ErrPlaying, f.Close())
		}
		var st unix.Stat_t
		if err = unix.Fstat(int(f.Fd()), &st); err == nil && st.Nlink == 0 {
			_ = f.Close()
			continue
		}
		if err == nil && st.Size > 0 && alone != nil { // no locks: the player may still be alive
			return nil, errors.Join(store.ErrPlaying, f.Close())
		}
		if err == nil {
			err = r.Resume(context.Background(), f)
		}
		if err != nil {
			return nil, errors.Join(err, f.Close())
		}
		_ = vfs.LockFile(f, unix.F_RDLCK) // others may help
		return f, nil
	}
}

// Resume completes the playback that mark records.
func (r Rollback) Resume(ctx context.Context, mark *os.File) error {
	var st unix.Stat_t
	if err := unix.Fstat(int(mark.Fd()), &st); err != nil || st.Size == 0 {
		return err
	}
	to, err := r.markedTarget(st.Size)
	if err != nil {
		return err
	}
	if _, err := r.playTo(ctx, mark, to, job.ConflictLeave); err != nil && !errors.Is(err, ErrUnknownEpoch) {
		return fmt.Errorf("files are on their way back to epoch %d: %w", to, err)
	}
	return nil
}

// toStart names a link that makes the length 1 of the file playing stand for epoch 0, as the length 0
// means that no playback is unfinished.
func toStart() string { return path.Join(store.EpochName(0), store.Playing) }

// markTarget records in mark that a playback to an epoch is unfinished.
func (r Rollback) markTarget(mark *os.File, to job.Epoch) error {
	var err error
	switch {
	case to == 0:
		err = r.v.Disk.Symlink("-", r.v.Place.FD, toStart())
	case r.v.Has(0):
		if err = r.v.Disk.Unlink(r.v.Place.FD, toStart()); vfs.Vanished(err) {
			err = nil
		}
	}
	if err != nil && !errors.Is(err, unix.EEXIST) {
		return err
	}
	return r.v.Disk.Truncate(mark, int64(max(to, 1))) //nolint:gosec // far from the limit
}

// markedTarget is the inverse of markTarget, for a mark that is not empty.
func (r Rollback) markedTarget(length int64) (job.Epoch, error) {
	if length == 1 {
		if _, err := vfs.ReadLink(r.v.Place.FD, toStart()); !vfs.Vanished(err) {
			return 0, err
		}
	}
	return job.Epoch(length), nil //nolint:gosec // a length
}

package journal

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"path"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/job"
)

// playing is a file beside the journals. Its length is the epoch to which files are on their
// way back, 0 when they are not. Who puts them back has it locked for writing, and who removes
// the journals for reading.
const playing = "playing"

// ErrPlaying says that somebody puts the files back at this moment, so that the journals
// cannot be removed.
var ErrPlaying = errors.New("files are being put back at this moment")

var errFinal = errors.New("the journals are being removed")

// markPlaying keeps the journals from being removed until the file is closed.
func (v *volume) markPlaying(ctx context.Context) (*os.File, error) {
	f, err := v.openFile(playing)
	if err != nil {
		return nil, err
	}
	busy := func() bool { return lockFile(f, unix.F_WRLCK) == unix.EAGAIN }
	if !busy() {
		return f, nil
	}
	if lockFile(f, unix.F_RDLCK) == nil {
		return nil, errors.Join(errFinal, f.Close())
	}
	// A lost node may hold the lock for some time, and puts nothing back any more.
	if wait(ctx, func() bool { return !busy() }); !busy() {
		return f, nil
	}
	var st unix.Stat_t
	if err := errors.Join(unix.Fstat(int(f.Fd()), &st), f.Close()); err != nil {
		return nil, err
	}
	return v.replaceMark(st.Size)
}

// replaceMark puts another file in the place of the one that a lost node has locked. There is
// one that tells the epoch at every moment.
func (v *volume) replaceMark(size int64) (*os.File, error) {
	d, tmp := v.j.disk, playing+"-"+rand.Text()
	f, err := d.create(v.place.fd, tmp, 0)
	if err != nil {
		return nil, err
	}
	_ = lockFile(f, unix.F_WRLCK)
	if err = d.truncate(f, size); err == nil {
		err = d.rename(v.place.fd, tmp, v.place.fd, playing, 0)
	}
	if err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return f, nil
}

// Finish ends what a Back began that failed, or was killed, for who goes on with the files as
// they are: some are in a journal and nowhere else. It does nothing when there was none. All
// processes of the job stand still.
//
// Expected errors: ErrPlaying; those of the file system.
func (j *Journal) Finish() error {
	defer j.standStill()()
	var errs []error
	for _, v := range j.volumes {
		v.forget()
		mark, err := v.finish()
		if err == nil {
			err = mark.Close()
		}
		errs = append(errs, err)
	}
	j.sweep()
	return errors.Join(errs...)
}

// remove removes the place, once no file of the job is in it.
func (v *volume) remove() error {
	parent, err := openFolder(v.place.fd, "..")
	if vanished(err) {
		return nil
	}
	if err != nil {
		return err
	}
	defer parent.close()
	mark, err := v.finish()
	if vanished(err) {
		return nil // another node was quicker
	}
	if err != nil {
		return err
	}
	_ = v.drop(func(job.Epoch) bool { return true }) // at once: nobody returns to half a journal
	_ = mark.Close()                                 // a file server keeps what is open
	_ = v.count.Close()
	if kept, err := list(v.place.fd, left); err == nil && len(kept) > 0 {
		return v.removeOthers()
	}
	return v.j.disk.removeAll(parent.fd, path.Base(v.place.path))
}

// finish ends what somebody began who was killed over it, and keeps others from beginning
// until the file is closed.
func (v *volume) finish() (*os.File, error) {
	for {
		f, err := v.openFile(playing)
		if err != nil {
			return nil, err
		}
		alone := lockFile(f, unix.F_WRLCK)
		if alone == unix.EAGAIN && lockFile(f, unix.F_RDLCK) != nil {
			return nil, errors.Join(ErrPlaying, f.Close())
		}
		var st unix.Stat_t
		if err = unix.Fstat(int(f.Fd()), &st); err == nil && st.Nlink == 0 {
			_ = f.Close()
			continue
		}
		if err == nil && st.Size > 0 && alone != nil { // no locks: nobody can tell whether he lives
			return nil, errors.Join(ErrPlaying, f.Close())
		}
		if err == nil {
			err = v.resume(context.Background(), f)
		}
		if err != nil {
			return nil, errors.Join(err, f.Close())
		}
		_ = lockFile(f, unix.F_RDLCK) // others may help
		return f, nil
	}
}

// resume ends the way back of which mark tells.
func (v *volume) resume(ctx context.Context, mark *os.File) error {
	var st unix.Stat_t
	if err := unix.Fstat(int(mark.Fd()), &st); err != nil || st.Size == 0 {
		return err
	}
	to := job.Epoch(st.Size) //nolint:gosec // a length
	if _, err := v.playTo(ctx, mark, to); err != nil && !errors.Is(err, ErrUnknownEpoch) {
		return fmt.Errorf("files are on their way back to epoch %d: %w", to, err)
	}
	return nil
}

// isOver says that files are on no way back any more: the job went on with them.
func (v *volume) isOver() error {
	mark, err := v.openFile(playing)
	if err != nil {
		return err
	}
	return errors.Join(v.j.disk.truncate(mark, 0), mark.Close())
}

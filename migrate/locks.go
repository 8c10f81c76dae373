package migrate

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/process"
	"github.com/lampause/lampause/process/ptrace"
)

// awaitLocks waits up to Config.AwaitLocks for other holders to release the file locks of the image.
func (b *builder) awaitLocks(ctx context.Context) error {
	const pause = 250 * time.Millisecond
	begin := time.Now()
	for said := false; ; said = true {
		err := b.checkLocks()
		if !errors.Is(err, unix.EAGAIN) || time.Since(begin) >= b.cfg.AwaitLocks {
			return err
		}
		if !said {
			b.cfg.Log.Warn().Err(err).Msg("waiting for a lock, which a file server may still keep for a lost host")
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("%w: %w", err, ctx.Err())
		case <-time.After(pause):
		}
	}
}

// checkLocks refuses the restart, before anything is created or changed, if another process holds a
// lock that a process of the image had.
func (b *builder) checkLocks() error {
	for i := range b.m.Processes {
		p := &b.m.Processes[i]
		for fd, l := range process.LocksOf(p, b.m.Descriptions) {
			path := b.m.Description(fd.Desc).Path
			if err := checkLock(filepath.Join(b.root, path), l); err != nil {
				if b.cfg.LocksFreed && errors.Is(err, unix.EAGAIN) && !slices.Contains(b.out.Notes, job.LockLost(path)) {
					b.note(job.LockLost(path))
				}
				return fmt.Errorf("process %d: descriptor %d: lock of %s: %w", p.PID, fd.Num, path, err)
			}
		}
	}
	return nil
}

func checkLock(path string, l procfs.Lock) error {
	fd, err := unix.Open(path, unix.O_RDONLY|unix.O_CLOEXEC|unix.O_NONBLOCK|unix.O_NOCTTY, 0)
	if err != nil {
		return nil //nolint:nilerr // opening the file later reports it
	}
	defer unix.Close(fd) //nolint:errcheck // read only
	who, err := ptrace.LockHolder(fd, l, nil)
	if err == nil && who != "" {
		err = fmt.Errorf("it is held by %s: %w", who, unix.EAGAIN)
	}
	return err
}

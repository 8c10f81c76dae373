package migrate

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/proc"
	"github.com/lampause/lampause/process"
)

// awaitLocks gives whoever holds locks of the image Config.AwaitLocks to let go of them.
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

// checkLocks refuses the restart when somebody holds a lock that a process of
// the image had: before anything is made or changed.
func (b *builder) checkLocks() error {
	check := func(desc int, l *image.FileLock) error {
		d := b.m.Description(desc)
		if d == nil || d.File == nil || d.File.Deleted {
			return nil
		}
		fd, err := unix.Open(filepath.Join(b.root, d.Path), unix.O_RDONLY|unix.O_CLOEXEC|unix.O_NONBLOCK|unix.O_NOCTTY, 0)
		if err != nil {
			return nil //nolint:nilerr // opening the file later reports it
		}
		defer unix.Close(fd) //nolint:errcheck // read only
		who, err := proc.LockHolder(fd, procLock(l), nil)
		if err == nil && who != "" {
			err = fmt.Errorf("it is held by %s: %w", who, unix.EAGAIN)
		}
		if err != nil {
			return fmt.Errorf("lock of %s: %w", d.Path, err)
		}
		return nil
	}
	for i := range b.m.Processes {
		p := &b.m.Processes[i]
		for k := range p.Locks {
			for _, fd := range p.FDs {
				if fd.Num != p.Locks[k].FD {
					continue
				}
				if err := check(fd.Desc, &p.Locks[k]); err != nil {
					return fmt.Errorf("process %d: descriptor %d: %w", p.PID, fd.Num, err)
				}
			}
		}
	}
	for id := range b.m.Descriptions {
		for k := range b.m.Descriptions[id].Locks {
			if err := check(id+1, &b.m.Descriptions[id].Locks[k]); err != nil {
				return err
			}
		}
	}
	return nil
}

func procLock(l *image.FileLock) proc.Lock {
	return proc.Lock{Kind: proc.LockKind(l.Kind), Write: l.Write, Start: l.Start, End: l.End()}
}

// lockDescriptions takes the locks that belong to descriptions; they go with
// them to the processes.
func (b *builder) lockDescriptions() error {
	for i := range b.m.Descriptions {
		d := &b.m.Descriptions[i]
		if b.descs.FD(i+1) < 0 || len(d.Locks) == 0 {
			continue
		}
		if err := b.descs.Lock(i+1, process.LockTake, nil); err != nil {
			return fmt.Errorf("%s: %w", d.Path, err)
		}
	}
	return nil
}

// locks takes the locks that belong to the process.
func (b *builder) locks(ctx context.Context, p *rebuilt) error {
	want := map[int][]image.FileLock{}
	for _, l := range p.img.Locks {
		want[l.FD] = append(want[l.FD], l)
	}
	err := errors.Join(process.LockFiles(ctx, p.f, want, process.LockTake), b.descs.OwnLocks(ctx, p.f, p.img, b.m.Processes))
	if errors.Is(err, unix.EAGAIN) {
		err = fmt.Errorf("somebody else took it: %w", err)
	}
	return err
}

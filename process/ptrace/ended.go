package ptrace

import (
	"context"
	"errors"
	"fmt"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel"
)

// CloneEnded gives f a zombie child as z describes it, with ids of the innermost pid namespace.
// After an error there is no such child.
//
// Expected errors: as for CloneThread.
func (f *Frozen) CloneEnded(ctx context.Context, z image.Zombie) error {
	if z.Session != 0 {
		return fmt.Errorf("zombie %d was in another session than its parent: %w", z.PID, ErrUnsupported)
	}
	child, err := f.CloneProcess(ctx, CloneArgs{ExitSignal: unix.SIGCHLD, SetTID: []int{z.PID}})
	if err != nil {
		return err
	}
	if err := f.joinGroup(ctx, child, z); err != nil {
		return errors.Join(fmt.Errorf("group %d: %w", z.Group, err), child.Kill(), f.Reap(ctx, z.PID))
	}
	if err := EndWith(ctx, child, z.Status); err != nil {
		return errors.Join(err, f.Reap(ctx, z.PID))
	}
	return nil
}

// EndWith ends a new clone so that its parent gets the wait status. After an error it is killed.
func EndWith(ctx context.Context, f *Frozen, status int) (err error) {
	ws := unix.WaitStatus(uint32(status)) //nolint:gosec // a status is 16 bits
	if ws.Signaled() {
		err = endBySignal(ctx, f, ws.Signal())
	} else {
		err = goneIsFine(f.inject(ctx, unix.SYS_EXIT_GROUP, uint64(ws.ExitStatus()))) //nolint:gosec // 8 bits
	}
	if err != nil {
		return errors.Join(err, f.Kill())
	}
	return nil
}

// joinGroup puts a new child of f into the group of z: shells wait for jobs by their groups. If
// the group has no members, a helper process with the group's number creates it.
func (f *Frozen) joinGroup(ctx context.Context, child *Frozen, z image.Zombie) (err error) {
	if z.Group == 0 {
		return nil
	}
	call := func(p *Frozen, nr uint64) error {
		return p.inject(ctx, nr, 0, uint64(z.Group)) //nolint:gosec // a pid
	}
	if z.Leads {
		return call(child, unix.SYS_SETSID)
	}
	if err := call(child, unix.SYS_SETPGID); !errors.Is(err, unix.EPERM) {
		return err
	}
	h, err := f.CloneProcess(ctx, CloneArgs{SetTID: []int{z.Group}})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, h.Kill(), f.Reap(ctx, z.Group)) }()
	if err := call(h, unix.SYS_SETPGID); err != nil {
		return err
	}
	return call(child, unix.SYS_SETPGID)
}

// Reap has f wait for its child pid, an id in the innermost pid namespace, if
// that has ended. A child that does not exist is no error.
func (f *Frozen) Reap(ctx context.Context, pid int) error {
	b := f.Batch(f.Leader())
	b.Call(unix.SYS_WAIT4, uint64(pid), 0, unix.WNOHANG|unix.WALL, 0) //nolint:gosec // a pid
	return b.RunAll(ctx)
}

// endBySignal ends a clone of a process by a signal.
func endBySignal(ctx context.Context, f *Frozen, sig unix.Signal) error {
	b := f.Batch(f.Leader())
	if sig != unix.SIGKILL {
		const restorer = 0x04000000
		b.Call(unix.SYS_RT_SIGACTION, uint64(sig), b.Words(0, restorer, 0, 0), 0, 8)
		b.Call(unix.SYS_PRLIMIT64, 0, unix.RLIMIT_CORE, b.Words(0, 0), 0)
	}
	if err := b.Run(ctx); err != nil {
		return err
	}
	if err := unix.Kill(f.PID, sig); err != nil {
		return err
	}
	f.SetSigMask(f.Leader(), 0)
	return goneIsFine(f.Thaw(ctx))
}

// goneIsFine turns the intended end of a process into success.
func goneIsFine(err error) error {
	if errors.Is(err, kernel.ErrGone) {
		return nil
	}
	return err
}

// AwaitReaped waits until a killed process has been reaped by its parent, so that its pid is free.
// The kernel notifies no other process of that.
//
// Expected errors: ctx.Err().
func AwaitReaped(ctx context.Context, pid int) error {
	for !errors.Is(unix.Kill(pid, 0), unix.ESRCH) {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(time.Millisecond):
		}
	}
	return nil
}

package process

import (
	"context"
	"fmt"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/process/ptrace"
)

// ungiven detects thread state that cannot be given to a restarted program. A nil ungiven makes no
// queries.
type ungiven struct {
	landlock []*ptrace.LandlockAsk
	keyrings []keyring
	rseq     []*ptrace.Call // only where ptrace does not show registrations
	segments *ptrace.Call   // of the whole process
}

// keyring is the query for a keyring, which the kernel creates on first use.
type keyring struct {
	what string
	id   *ptrace.Call
}

// ask adds the queries for a thread to b.
func (u *ungiven) ask(b *ptrace.Batch, st *procfs.Status, leader bool) {
	if u == nil {
		return
	}
	const getKeyringID, ofThread, ofProcess = 0, ^uint64(0), ^uint64(1) // KEY_SPEC_*_KEYRING: -1, -2
	u.landlock = append(u.landlock, ptrace.AskLandlock(b, st))
	u.keyrings = append(u.keyrings, keyring{"a thread", b.Call(unix.SYS_KEYCTL, getKeyringID, ofThread, 0)})
	if !kernel.PtraceRseq.Available() {
		u.rseq = append(u.rseq, askRseq(b))
	}
	if leader {
		u.keyrings = append(u.keyrings, keyring{"a process", b.Call(unix.SYS_KEYCTL, getKeyringID, ofProcess, 0)})
		u.segments = askSegments(b)
	}
}

// check refuses the process if it has any such state. Call it after the batches have run. Source:
// landlock(7), keyrings(7), modify_ldt(2).
//
// Expected errors: ptrace.ErrUnsupported; those of ptrace.LandlockAsk.Confined.
func (u *ungiven) check(ctx context.Context, f *ptrace.Frozen, owners []image.FileOwner) error {
	if err := checkNotify(f.PID, owners); err != nil {
		return err
	}
	for _, k := range u.keyrings {
		switch errno := ptrace.Errno(k.id.Ret); errno {
		case unix.ENOKEY, unix.ENOSYS, unix.EOPNOTSUPP:
		default:
			return fmt.Errorf("the keyring of %s is not supported: %w", k.what, ptrace.ErrUnsupported)
		}
	}
	if u.segments != nil && u.segments.Ret != 0 && ptrace.Errno(u.segments.Ret) != unix.ENOSYS {
		return fmt.Errorf("segments of its own (modify_ldt) are not supported: %w", ptrace.ErrUnsupported)
	}
	for _, c := range u.rseq {
		if ptrace.Errno(c.Ret) == unix.EINVAL {
			return fmt.Errorf("its restartable sequences cannot be read before Linux 5.13; start it with lam proc run: %w", ptrace.ErrUnsupported)
		}
	}
	for _, q := range u.landlock {
		confined, err := q.Confined(ctx, f)
		if err != nil {
			return err
		}
		if confined {
			return fmt.Errorf("it is confined by Landlock, and would not be after a restart: %w", ptrace.ErrUnsupported)
		}
	}
	return nil
}

// checkNotify refuses directories whose changes are reported by a signal. Nothing else makes the
// kernel send signals for a directory. Source: fcntl(2), F_NOTIFY.
func checkNotify(pid int, owners []image.FileOwner) error {
	for _, o := range owners {
		var st unix.Stat_t
		if err := unix.Stat(procfs.FDPath(pid, o.FD), &st); err != nil {
			return fmt.Errorf("descriptor %d: %w", o.FD, err)
		}
		if st.Mode&unix.S_IFMT == unix.S_IFDIR && o.ID != 0 {
			return fmt.Errorf("descriptor %d: signals at changes of a directory (F_NOTIFY) are not supported: %w", o.FD, ptrace.ErrUnsupported)
		}
	}
	return nil
}

// CheckFree refuses a process that has meanwhile acquired state that no checkpoint contains and
// that the process cannot drop.
//
// Expected errors: as for LookToKeep.
func CheckFree(ctx context.Context, f *ptrace.Frozen) error {
	return f.Tracer().Do(func() error {
		var u ungiven
		for _, th := range f.Threads {
			st, err := procfs.ReadStatus(th.TID)
			if err != nil {
				return err
			}
			b := f.Batch(th)
			if err := f.CheckThread(st); err != nil {
				return err
			}
			u.landlock = append(u.landlock, ptrace.AskLandlock(b, st))
			if err := b.RunAll(ctx); err != nil {
				return err
			}
		}
		return u.check(ctx, f, nil)
	})
}

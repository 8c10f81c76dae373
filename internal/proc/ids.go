package proc

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strconv"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/internal/progress"
)

// A rollback recreates threads, zombies and System V objects with their old ids. Choosing an id takes
// CAP_CHECKPOINT_RESTORE, which programs do not have. But whoever owns a user namespace gets all
// capabilities by joining it, so a short-lived helper process does that, and tells the kernel which id
// to give out next. Source: user_namespaces(7), setns(2), proc_sys_kernel(5).

// withNextPID calls create, whose first new thread or process gets id in the pid namespace of f if that
// id is free. Afterwards ids are given out from where they were.
//
// Expected errors: those of create and of inNamespace.
func (f *Frozen) withNextPID(ctx context.Context, id int, create func() error) error {
	return f.inNamespace(ctx, "pid", func(helper *Frozen) (err error) {
		// Only the children of a process enter the pid namespace that it has joined.
		inside, err := helper.CloneProcess(ctx, CloneArgs{Flags: unix.CLONE_PARENT})
		if err != nil {
			return err
		}
		defer func() { err = errors.Join(err, inside.Kill()) }()
		newest, err := procfs.ReadStatus(inside.PID)
		if err != nil {
			return err
		}
		if err = inside.setSysctl(ctx, "ns_last_pid", id-1); err == nil {
			err = create()
		}
		return errors.Join(err, inside.setSysctl(context.WithoutCancel(ctx), "ns_last_pid", newest.Inner()))
	})
}

// threadWithID is CloneThread with SetTID, for a process that may not choose ids.
func (f *Frozen) threadWithID(ctx context.Context, a CloneArgs) (th *Thread, err error) {
	id := a.SetTID[0]
	a.SetTID = nil
	err = f.withNextPID(ctx, id, func() (err error) {
		if th, err = f.CloneThread(ctx, a); err == nil {
			_, err = checkID(th.TID, id)
		}
		return err
	})
	if err != nil && th != nil {
		return nil, errors.Join(err, f.ExitThread(context.WithoutCancel(ctx), th))
	}
	return th, err
}

// processWithID is CloneProcess with SetTID, for a process that may not choose ids.
func (f *Frozen) processWithID(ctx context.Context, a CloneArgs) (child *Frozen, err error) {
	id := a.SetTID[0]
	a.SetTID = nil
	err = f.withNextPID(ctx, id, func() (err error) {
		if child, err = f.CloneProcess(ctx, a); err == nil {
			id, err = checkID(child.PID, id)
		}
		return err
	})
	if err != nil && child != nil {
		return nil, errors.Join(err, child.Kill(), f.Reap(context.WithoutCancel(ctx), id))
	}
	return child, err
}

// checkID returns the innermost id of a new thread, and EEXIST if that is not want.
func checkID(tid, want int) (int, error) {
	st, err := procfs.ReadStatus(tid)
	if err != nil {
		return want, err
	}
	if st.Inner() != want {
		return st.Inner(), fmt.Errorf("id %d is taken: %w", want, unix.EEXIST)
	}
	return want, nil
}

// setNextIPC sets the id of the next System V object that f creates; file is such as shm_next_id.
func (f *Frozen) setNextIPC(ctx context.Context, file string, id int) error {
	err := f.setSysctl(ctx, file, id)
	if !errors.Is(err, os.ErrPermission) {
		return err
	}
	return f.inNamespace(ctx, "ipc", func(helper *Frozen) error { return helper.setSysctl(ctx, file, id) })
}

// setSysctl has f write a file of /proc/sys/kernel.
func (f *Frozen) setSysctl(ctx context.Context, file string, value int) error {
	return f.WriteFile(ctx, "/proc/sys/kernel/"+file, strconv.Itoa(value))
}

// WriteFile has f write text to an existing file, in one call.
//
// Expected errors: those of Batch.Run.
func (f *Frozen) WriteFile(ctx context.Context, file, text string) error {
	b := f.Batch(f.Leader())
	open := b.Call(unix.SYS_OPENAT, ^uint64(99), b.String(file), unix.O_WRONLY|unix.O_CLOEXEC, 0)
	if err := b.Run(ctx); err != nil {
		return fmt.Errorf("%s: %w", file, err)
	}
	b.Call(unix.SYS_WRITE, uint64(open.Ret), b.String(text), uint64(len(text)))
	err := b.Run(ctx)
	b.Call(unix.SYS_CLOSE, uint64(open.Ret))
	return errors.Join(err, b.Run(ctx))
}

// inNamespace calls use with a frozen helper that has joined a namespace of f, with all capabilities
// there. A namespace has one helper at a time.
//
// Expected errors: EPERM unless the namespace belongs to a user namespace below ours that we may join.
func (f *Frozen) inNamespace(ctx context.Context, kind string, use func(helper *Frozen) error) (err error) {
	ns, err := os.Open(fmt.Sprintf("/proc/%d/ns/%s", f.PID, kind))
	if err != nil {
		return err
	}
	defer ns.Close()
	join := []uintptr{ns.Fd()}
	if owner, err := ownerOf(ns); err == nil {
		defer owner.Close()
		join = []uintptr{owner.Fd(), ns.Fd()}
	} else if f.inOurs("user") || f.inOurs(kind) { // else it is in a container inside root's sandbox
		return errorf(f.PID, "choose an id in its %s namespace: %w", kind, err)
	}
	if err := lockNamespace(ctx, ns); err != nil {
		return errorf(f.PID, "lock its %s namespace: %w", kind, err)
	}
	t := NewTracer(kernel.New(nil))
	t.Fatal = true
	defer func() { err = errors.Join(err, t.Close()) }()
	helper, err := t.startFrozen(ctx, join...)
	if err != nil {
		return errorf(f.PID, "start the helper that chooses ids: %w", err)
	}
	defer func() { err = errors.Join(err, helper.Kill()) }()
	b := helper.Batch(helper.Leader())
	for fd := range join {
		b.Call(unix.SYS_SETNS, uint64(fd), 0)
	}
	if err := b.Run(ctx); err != nil {
		return err
	}
	return use(helper)
}

// inOurs reports whether f may be in our own namespace of a kind.
func (f *Frozen) inOurs(kind string) bool {
	theirs, err := os.Readlink(procfs.Path(f.PID, "ns/"+kind))
	ours, err2 := os.Readlink(procfs.Path(procfs.Self, "ns/"+kind))
	return err != nil || err2 != nil || theirs == ours
}

// ownerOf opens the user namespace that owns ns, or returns EPERM if that is not below ours: the
// counters of the machine's own namespaces are never touched.
func ownerOf(ns *os.File) (*os.File, error) {
	owner, err := unix.IoctlRetInt(int(ns.Fd()), unix.NS_GET_USERNS)
	if err != nil {
		return nil, err
	}
	parent, err := unix.IoctlRetInt(owner, unix.NS_GET_PARENT) // refused for ours
	if err != nil {
		unix.Close(owner)
		return nil, err
	}
	unix.Close(parent)
	return os.NewFile(uintptr(owner), "user namespace"), nil
}

// lockNamespace locks ns until it is closed.
func lockNamespace(ctx context.Context, ns *os.File) error {
	ctx, cancel := progress.WithTimeout(ctx, time.Until(deadlineOf(ctx))) // all processes of a pod may be in line
	defer cancel()
	for {
		err := unix.Flock(int(ns.Fd()), unix.LOCK_EX|unix.LOCK_NB)
		if !errors.Is(err, unix.EWOULDBLOCK) {
			return err
		}
		if ctx.Err() != nil {
			return fmt.Errorf("%w: %w", kernel.ErrTimeout, ctx.Err())
		}
		time.Sleep(time.Millisecond)
	}
}

// startFrozen starts a child with the given descriptors, and freezes it before its first instruction,
// while it has one thread.
func (t *Tracer) startFrozen(ctx context.Context, fds ...uintptr) (f *Frozen, err error) {
	err = t.Do(func() error {
		pid, err := syscall.ForkExec("/proc/self/exe", []string{"lam-ids"}, &syscall.ProcAttr{
			Files: fds, Sys: &syscall.SysProcAttr{Ptrace: true, Setsid: true, Pdeathsig: unix.SIGKILL},
		})
		if err != nil {
			return err
		}
		if _, err = t.sys.WaitStop(pid, deadlineOf(ctx)); errors.Is(err, kernel.ErrGone) {
			return err
		}
		if err == nil {
			err = t.sys.Detach(pid, unix.SIGSTOP) // Freeze needs PTRACE_SEIZE
		}
		if err == nil {
			f, err = t.Freeze(ctx, pid)
		}
		if err != nil {
			_ = unix.Kill(pid, unix.SIGKILL)
			_, _ = t.sys.WaitStop(pid, time.Now().Add(waitLimit))
		}
		return err
	})
	return f, err
}

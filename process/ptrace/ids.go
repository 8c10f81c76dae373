package ptrace

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"strconv"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/base/progress"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/procfs"
)

// A rollback recreates threads, zombies and System V objects with their old ids. Choosing an id takes
// CAP_CHECKPOINT_RESTORE, which programs do not have. But whoever owns a user namespace gets all
// capabilities by joining it, so a short-lived helper process does that, and tells the kernel which id
// to give out next. Source: user_namespaces(7), setns(2), proc_sys_kernel(5).

// withID calls clone, which returns the id of a new thread in our pid namespace, so that this gets the id that a asks for.
//
// Expected errors: EEXIST; those of clone and of inNamespace.
func withID(ctx context.Context, f *Frozen, a CloneArgs, clone func(CloneArgs) (int, error)) error {
	want := a.SetTID
	if kernel.CloneSetTID.Available() {
		if _, err := clone(a); len(want) != 1 || !errors.Is(err, unix.EPERM) {
			return err
		}
	}
	a.SetTID = nil
	create := func() error {
		tid, err := clone(a)
		if err == nil && len(want) > 0 {
			_, err = checkID(tid, want[0])
		}
		return err
	}
	switch private := !f.inOurs("pid"); {
	case len(want) == 0 && private: // it must not take an id that another process has just chosen
		return whileLocked(ctx, f, create)
	case len(want) == 0:
		return create()
	case private && mayChooseIDs(f):
		if err := whileLocked(ctx, f, func() error { return withNextPID(ctx, f, want[0], create) }); !errors.Is(err, unix.EMFILE) {
			return err
		}
	}
	return f.inNamespace(ctx, "pid", func(helper *Frozen) (err error) {
		// Only the children of a process enter the pid namespace that it has joined.
		inside, err := cloneProcess(ctx, helper, CloneArgs{Flags: unix.CLONE_PARENT})
		if err != nil {
			return err
		}
		return errors.Join(withNextPID(ctx, inside, want[0], create), inside.Kill())
	})
}

// mayChooseIDs reports whether f is a seed, or made from one, and only lacks clone3.
func mayChooseIDs(f *Frozen) bool {
	st, err := procfs.ReadStatus(f.PID)
	if err != nil || st.CapEff&(1<<unix.CAP_CHECKPOINT_RESTORE) == 0 || kernel.CloneSetTID.Available() {
		return false
	}
	init, _ := initOf(st) //nolint:errcheck // the helper finds out
	return init != nil && sameNamespace(f.PID, init.Tgid, "user") && sameNamespace(f.PID, init.Tgid, "mnt")
}

// whileLocked calls fn while nobody else chooses an id in the pid namespace of f.
func whileLocked(ctx context.Context, f *Frozen, fn func() error) error {
	ns, err := os.Open(procfs.Path(f.PID, "ns/pid"))
	if err != nil {
		return err
	}
	defer ns.Close()
	if err := lockNamespace(ctx, ns); err != nil {
		return errorf(f.PID, "lock its pid namespace: %w", err)
	}
	return fn()
}

// withNextPID calls create, whose first new thread or process gets id in the pid namespace of chooser if that
// id is free. Afterwards ids are given out from where they were.
func withNextPID(ctx context.Context, chooser *Frozen, id int, create func() error) error {
	last, err := swapLastPID(ctx, chooser, strconv.Itoa(id-1))
	if err == nil {
		err = create()
	}
	if last != "" {
		_, back := swapLastPID(context.WithoutCancel(ctx), chooser, last)
		err = errors.Join(err, back)
	}
	return err
}

// swapLastPID has f replace the id that its namespace has given out last, and returns the old one once that is known.
func swapLastPID(ctx context.Context, f *Frozen, id string) (old string, err error) {
	const room = 16
	file, err := kernel.OpenLastPID()
	if errors.Is(err, unix.EROFS) { // a container protects our /proc/sys, but not that of a sandbox
		file, err = os.OpenFile(procfs.Path(f.PID, "root"+kernel.LastPIDPath), os.O_RDWR, 0)
	}
	if err != nil {
		return "", err
	}
	defer file.Close()
	theirs, err := f.Receive(ctx, []int{int(file.Fd())})
	if err != nil {
		return "", fmt.Errorf("%s: %w", kernel.LastPIDPath, err)
	}
	b := f.Batch(f.Leader())
	fd, at := uint64(theirs[0]), b.Alloc(room) //nolint:gosec // a descriptor
	read := b.Call(unix.SYS_PREAD64, fd, at, room, 0)
	write := b.Call(unix.SYS_PWRITE64, fd, b.String(id), uint64(len(id)), 0)
	b.Call(unix.SYS_CLOSE, fd)
	if err = cmp.Or(b.RunAll(ctx), read.Err()); err != nil {
		return "", err
	}
	text, err := b.Read(at, int(read.Ret))
	if err != nil {
		return "", err
	}
	return string(text), write.Err()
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
	if kernel.IPCNextID.Disabled() {
		return unix.EACCES
	}
	err := f.setSysctl(ctx, file, id)
	if !kernel.IPCNextID.Available() || !errors.Is(err, os.ErrPermission) {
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
func (f *Frozen) inOurs(kind string) bool { return sameNamespace(f.PID, procfs.Self, kind) }

// sameNamespace reports whether two processes may be in the same namespace of a kind.
func sameNamespace(pid, other int, kind string) bool {
	theirs, err := os.Readlink(procfs.Path(pid, "ns/"+kind))
	ours, err2 := os.Readlink(procfs.Path(other, "ns/"+kind))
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

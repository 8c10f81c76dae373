package ptrace

import (
	"context"
	"errors"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/procfs"
)

// CheckListen refuses a process in which Listen would fail, or affect the program. A filter needs CAP_SYS_ADMIN or
// no_new_privs. The latter only disables set-user-ID programs and the like, so it may be set where there are no other users.
//
// Expected errors: Unsupported; those of Batch.Run, such as EMFILE.
func CheckListen(ctx context.Context, f *Frozen) error {
	const admin = 1 << unix.CAP_SYS_ADMIN
	st, err := procfs.ReadStatus(f.PID)
	if err != nil {
		return err
	}
	alone, err := oneUser(f.PID, st.CapBnd&admin != 0)
	if err != nil || f.Leader() == nil || !alone && !st.NoNewPrivs && st.CapEff&admin == 0 {
		return Unsupported("the process cannot be given a filter")
	}
	b := f.Batch(f.Leader())
	free := b.Call(unix.SYS_EVENTFD2, 0, unix.EFD_CLOEXEC)
	if err := b.Run(ctx); err != nil {
		return err
	}
	return f.Inject(ctx, unix.SYS_CLOSE, uint64(free.Ret)) //nolint:gosec // a descriptor
}

// Listen gives all threads of f a further seccomp filter that belongs to their environment, and returns the number of
// its listener there. The thread of init that starts processes has to get one, too: see givenFilters. Neither holds for a
// process that is Intercepted.
//
// Precondition: CheckListen has succeeded.
//
// Expected errors: EBUSY while an older filter has a listener. The kernel has then checked all but the total length of
// the filters, and no_new_privs may be set.
func Listen(ctx context.Context, f *Frozen, program []byte) (fd int, err error) {
	b := f.Batch(f.Leader())
	flags := uint64(kernel.ListenerFlags()) | unix.SECCOMP_FILTER_FLAG_TSYNC_ESRCH
	if f.intercepted {
		flags = unix.SECCOMP_FILTER_FLAG_SPEC_ALLOW
	}
	args := []uint64{
		unix.SECCOMP_SET_MODE_FILTER, flags | unix.SECCOMP_FILTER_FLAG_TSYNC,
		b.Words(uint64(len(program)/unix.SizeofSockFilter), b.Bytes(program)), // struct sock_fprog
	}
	call := b.Call(unix.SYS_SECCOMP, args...)
	if err = b.Run(ctx); errors.Is(err, unix.EACCES) {
		b.Call(unix.SYS_PRCTL, unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0)
		call = b.Call(unix.SYS_SECCOMP, args...)
		err = b.Run(ctx)
	}
	if err == nil && f.intercepted && call.Ret != 0 { // a thread that has other filters
		err = unix.ESRCH
	}
	if err == nil && f.filters != nil {
		f.filters[1]++
	}
	return int(call.Ret), err
}

// Intercepted reports whether the tracer in init intercepts the calls of f, and no listener.
func Intercepted(f *Frozen) bool { return f.intercepted }

// Refiltered reports whether f may have got a filter by Listen, which may have set no_new_privs.
func Refiltered(f *Frozen) bool {
	st, err := procfs.ReadStatus(f.PID)
	if err != nil || !st.NoNewPrivs {
		return false
	}
	if f.intercepted { // its filters are not counted
		return true
	}
	init, err := initOf(st)
	if err != nil || init == nil {
		return false
	}
	given := startedWith(init, st)
	least := given
	tids, _ := procfs.Tasks(init.Tgid) //nolint:errcheck // it ends, and so does the process
	for _, tid := range tids {
		if t, err := procfs.ReadStatus(tid); err == nil {
			least = min(least, t.Filters)
		}
	}
	return given > least+1
}

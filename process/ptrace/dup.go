package ptrace

import (
	"context"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"os"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel"
)

// Dup returns a duplicate of a descriptor of process pid, which is close-on-exec. f is that process if the caller has
// frozen it, or nil. Safe from any goroutine, also while a batch of f is in use.
//
// Without kernel.Pidfd the process sends the descriptor by injected calls, for which it is frozen if need be. It has
// one more descriptor meanwhile, within one Tracer.Do.
//
// Expected errors: kernel errors with EBADF, ESRCH, EPERM, EMFILE; those of Tracer.Freeze and Batch.Run.
func Dup(sys *kernel.Sys, pid int, f *Frozen, num int) (int, error) {
	fds, err := DupAll(sys, pid, f, []int{num})
	if err != nil {
		return -1, errors.Join(err, closeAll(fds))
	}
	return fds[0], nil
}

// DupAll is Dup for several descriptors. After an error it returns some of the first.
func DupAll(sys *kernel.Sys, pid int, f *Frozen, nums []int) (fds []int, err error) {
	ctx := context.Background()
	switch {
	case kernel.Pidfd.Available():
		return kernel.DupAll(sys, pid, nums)
	case pid == os.Getpid():
		return dupOwn(nums)
	case f == nil:
		t := NewTracer(sys)
		defer func() { err = errors.Join(err, t.Close()) }()
		if f, err = t.Freeze(ctx, pid); err != nil {
			return nil, err
		}
		defer func() { err = errors.Join(err, f.Thaw(ctx)) }()
	}
	err = f.t.Do(func() error {
		for part := range slices.Chunk(nums, kernel.MaxSendFDs) {
			got, err := fetch(ctx, f, part)
			if errors.Is(err, errFullTable) {
				got, err = fetchByHelper(ctx, f, part)
			}
			if err != nil {
				return errorf(pid, "fetch descriptors: %w", err)
			}
			fds = append(fds, got...)
		}
		return nil
	})
	return fds, err
}

func dupOwn(nums []int) (fds []int, _ error) {
	for _, num := range nums {
		fd, err := unix.FcntlInt(uintptr(num), unix.F_DUPFD_CLOEXEC, 0)
		if err != nil {
			return fds, fmt.Errorf("duplicate descriptor %d: %w", num, err)
		}
		fds = append(fds, fd)
	}
	return fds, nil
}

func closeAll(fds []int) (err error) {
	for _, fd := range fds {
		err = errors.Join(err, unix.Close(fd))
	}
	return err
}

// errFullTable says that a process has no number left for the socket of dial.
var errFullTable = fmt.Errorf("the process has as many descriptors as it may: %w", unix.EMFILE)

// fetch has f send some descriptors. Within Tracer.Do.
func fetch(ctx context.Context, f *Frozen, nums []int) ([]int, error) {
	missing := false
	stream, err := dial(ctx, f, func(b *Batch, sock uint64) {
		missing = slices.Contains(nums, int(sock)) //nolint:gosec // a descriptor
		rights := unix.UnixRights(nums...)
		// struct msghdr: name, namelen, iov, iovlen, control, controllen, flags
		b.Call(unix.SYS_SENDMSG, sock, b.Words(0, 0, b.Words(b.Alloc(1), 1), 1, b.Bytes(rights), uint64(len(rights)), 0), unix.MSG_NOSIGNAL)
		b.Call(unix.SYS_CLOSE, sock)
	})
	if err != nil {
		return nil, err
	}
	defer unix.Close(stream)
	m, _, err := f.sys.TakeMessage(stream, make([]byte, 1), 0)
	switch {
	case err != nil:
	case missing:
		err = unix.EBADF
	case len(m.Rights) != len(nums):
		err = unix.EMFILE
	default:
		return m.Rights, nil
	}
	return nil, errors.Join(err, closeAll(m.Rights))
}

// fetchByHelper is fetch for a full table. A child with a copy of the table closes another descriptor, and sends them.
func fetchByHelper(ctx context.Context, f *Frozen, nums []int) (fds []int, err error) {
	other := 0
	for slices.Contains(nums, other) {
		other++
	}
	if other == len(nums) && other > 1 { // they may be all that the table has room for
		if fds, err = fetchByHelper(ctx, f, nums[:1]); err != nil {
			return nil, err
		}
		rest, err := fetchByHelper(ctx, f, nums[1:])
		if err != nil {
			return nil, errors.Join(err, closeAll(fds))
		}
		return append(fds, rest...), nil
	}
	helper, err := f.forkFrom(ctx, &Batch{f: f, th: f.Leader()}, forkEvents, unix.CLONE_VM)
	if err != nil {
		return nil, err
	}
	if err = helper.Inject(ctx, unix.SYS_CLOSE, uint64(other)); err == nil {
		fds, err = fetch(ctx, helper, nums)
	}
	if err = errors.Join(err, helper.Kill(), twice(func() error { return f.reapHelpers(ctx) })); err != nil {
		return nil, errors.Join(err, closeAll(fds))
	}
	return fds, nil
}

// dial has f connect a new socket to us, and make the calls that then adds. It returns our end. After an error f has
// no such socket. Within Tracer.Do.
func dial(ctx context.Context, f *Frozen, then func(b *Batch, sock uint64)) (int, error) {
	if f.over {
		return -1, kernel.ErrGone
	}
	if !f.inOurs("net") {
		return -1, Unsupported("the process has a net namespace of its own, from which this kernel cannot take descriptors")
	}
	r, err := newRendezvous()
	if err != nil {
		return -1, err
	}
	defer r.close()
	sock, err := newSocket(ctx, f)
	if err != nil {
		return -1, err
	}
	b, address := &Batch{f: f, th: f.Leader(), addr: f.stub + stubSpare}, []byte("\x01\x00\x00"+r.name) // struct sockaddr_un
	b.Call(unix.SYS_CONNECT, sock, b.Bytes(address), uint64(len(address)))
	then(b, sock)
	ours := -1
	if err, b.data = f.WriteMem(b.addr, b.data), nil; err == nil {
		err = b.Run(ctx)
	}
	if err == nil {
		ours, err = r.accept(f.PID, waitLimit)
	}
	if err != nil {
		return -1, errors.Join(err, closeThere(ctx, f, sock))
	}
	return ours, nil
}

// newSocket has f make a unix socket. If that fails halfway, the call's record in the stub shows whether there is one:
// a list of descriptors beforehand would take longer than all the rest.
func newSocket(ctx context.Context, f *Frozen) (uint64, error) {
	const markAt, resultAt = 32, 56               // in the record
	b, mark := f.Batch(f.Leader()), rand.Uint64() //nolint:gosec // it only has to differ from older records
	made := b.Call(unix.SYS_SOCKET, unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, 0, mark)
	err := b.Run(ctx)
	record := make([]byte, recordSize)
	switch {
	case errors.Is(made.Err(), unix.EMFILE):
		err = errFullTable
	case err != nil && f.ReadMem(f.stub+stubCalls, record) == nil && le64(record[markAt:]) == mark:
		if sock := le64(record[resultAt:]); 0 < sock && sock <= math.MaxInt32 {
			err = errors.Join(err, closeThere(ctx, f, sock))
		}
	}
	return uint64(made.Ret), err //nolint:gosec // a descriptor
}

// closeThere closes a descriptor of f, unless that has been done.
func closeThere(ctx context.Context, f *Frozen, fd uint64) error {
	return twice(func() error {
		if err := f.Inject(context.WithoutCancel(ctx), unix.SYS_CLOSE, fd); !errors.Is(err, unix.EBADF) {
			return err
		}
		return nil
	})
}

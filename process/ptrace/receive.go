package ptrace

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/procfs"
)

// Receive gives the process duplicates of our descriptors and returns their numbers there, in
// order. They are close-on-exec. It needs no privilege beyond tracing: the process makes a pair of
// unix sockets, we duplicate one end, and the process receives the descriptors over that pair.
//
// Expected errors: kernel errors with EMFILE (the process' limit). After an error
// the process has the same descriptors as before.
func (f *Frozen) Receive(ctx context.Context, ours []int) (theirs []int, err error) {
	if len(ours) == 0 {
		return nil, nil
	}
	had, err := procfs.FDs(f.PID)
	if err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			theirs, err = nil, errorf(f.PID, "receive %d descriptors: %w", len(ours), errors.Join(err, f.CloseOthers(ctx, had)))
		}
	}()
	sock, ends, err := channelTo(ctx, f)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, f.sys.Close(sock)) }()
	for first := true; len(ours) > 0; first = false {
		n := min(len(ours), kernel.MaxSendFDs)
		if err := f.sys.SendFDs(sock, ours[:n]); err != nil {
			return nil, err
		}
		b := f.Batch(f.Leader())
		if first && len(ends) > 1 { // its number may be the last free one
			b.Call(unix.SYS_CLOSE, uint64(ends[1]))
		}
		got, err := takeFrom(ctx, b, ends[0], n, n == len(ours))
		if err != nil {
			return nil, err
		}
		theirs, ours = append(theirs, got...), ours[n:]
	}
	return theirs, nil
}

// channelTo returns our end of a stream to f, and the descriptors that f has got: its end, and maybe a copy of ours.
func channelTo(ctx context.Context, f *Frozen) (ours int, theirs []int, err error) {
	if !kernel.Pidfd.Available() {
		theirs = make([]int, 1)
		ours, err = onThread(f.t, func() (int, error) {
			return dial(ctx, f, func(_ *Batch, sock uint64) { theirs[0] = int(sock) }) //nolint:gosec // a descriptor
		})
		return ours, theirs, err
	}
	if theirs, err = f.socketPair(ctx); err == nil {
		ours, err = f.sys.DupFrom(f.PID, theirs[1])
	}
	return ours, theirs, err
}

// CloseOthers closes the descriptors of the process that are not in keep.
func (f *Frozen) CloseOthers(ctx context.Context, keep []int) error {
	ctx = context.WithoutCancel(ctx)
	return twice(func() error {
		now, err := procfs.FDs(f.PID)
		if err != nil {
			return err
		}
		stays := map[int]bool{}
		for _, fd := range keep {
			stays[fd] = true
		}
		b := f.Batch(f.Leader())
		for _, fd := range now {
			if !stays[fd] {
				b.Call(unix.SYS_CLOSE, uint64(fd))
			}
		}
		return b.RunAll(ctx)
	})
}

func (f *Frozen) socketPair(ctx context.Context) ([]int, error) {
	b := f.Batch(f.Leader())
	at := b.Alloc(8)
	b.Call(unix.SYS_SOCKETPAIR, unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0, at)
	if err := b.Run(ctx); err != nil {
		return nil, err
	}
	return b.ints(at, 2)
}

// ints reads n ints of the process.
func (b *Batch) ints(at uint64, n int) ([]int, error) {
	raw, err := b.Read(at, 4*n)
	if err != nil {
		return nil, err
	}
	v := make([]int, n)
	for i := range v {
		v[i] = int(int32(binary.LittleEndian.Uint32(raw[4*i:]))) //nolint:gosec // two's complement
	}
	return v, nil
}

// takeFrom has the process receive n descriptors, after the calls of b. After the last ones it closes its end.
func takeFrom(ctx context.Context, b *Batch, end, n int, last bool) ([]int, error) {
	const header = 16 // struct cmsghdr
	iov := b.Words(b.Alloc(8), 1)
	size := (header + 4*n + 7) &^ 7
	control := b.Alloc(size)
	// struct msghdr: name, namelen, iov, iovlen, control, controllen, flags
	msg := b.Words(0, 0, iov, 1, control, uint64(size), 0) //nolint:gosec // a small size
	b.Call(unix.SYS_RECVMSG, uint64(end), msg, unix.MSG_CMSG_CLOEXEC|unix.MSG_DONTWAIT)
	if last {
		b.Call(unix.SYS_CLOSE, uint64(end))
	}
	if err := b.Run(ctx); err != nil {
		return nil, err
	}
	head, err := b.Read(control, header)
	if err != nil {
		return nil, err
	}
	count := (int(binary.LittleEndian.Uint64(head)) - header) / 4 //nolint:gosec // checked below
	if count < 0 || count > n {
		return nil, fmt.Errorf("control message of %d descriptors", count)
	}
	if count < n {
		return nil, fmt.Errorf("the process took %d of %d descriptors: %w", count, n, unix.EMFILE)
	}
	return b.ints(control+header, count)
}

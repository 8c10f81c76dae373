package ptrace

import (
	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/arch"
)

// A transfer is a blocking system call that returns only when it has moved all its bytes, such as a
// write to a pipe. If a stop interrupts it half done, the kernel returns the count so far. Such a
// thread keeps the call's number and that count in its registers, also in an image, and transfers
// the remainder when it is thawed (remainder.go).

const (
	maxTransfer = 0x7ffff000 // no call moves more bytes: write(2)
	maxIovecs   = 1024
	iovecSize   = 16
	mmsghdrSize = 64
)

// callShape says where a call has its buffers.
type callShape int

const (
	noTransfer  callShape = iota
	plainCall             // descriptor, address, length
	vectorCall            // descriptor, iovecs, their number
	messageCall           // descriptor, msghdr, flags
	fileCall              // sendfile(2), which advances the offset itself
	randomCall            // getrandom(2): address, length
	spliceCall            // splice(2): pipe, offset, descriptor, offset, length, flags
	batchCall             // sendmmsg(2), which counts messages instead of bytes
)

// shapeOf returns the shape of the call that r returns from, if it has moved some bytes.
func shapeOf(r *kernel.Regs) callShape {
	if int64(arch.Result(r)) <= 0 {
		return noTransfer
	}
	switch arch.Call(r) {
	case unix.SYS_WRITE, unix.SYS_READ, unix.SYS_SENDTO, unix.SYS_RECVFROM:
		return plainCall
	case unix.SYS_WRITEV, unix.SYS_READV, unix.SYS_PWRITEV2:
		return vectorCall
	case unix.SYS_SENDMSG, unix.SYS_RECVMSG:
		return messageCall
	case unix.SYS_SENDFILE:
		return fileCall
	case unix.SYS_GETRANDOM:
		return randomCall
	case unix.SYS_SPLICE:
		return spliceCall
	case unix.SYS_SENDMMSG:
		return batchCall
	}
	return noTransfer
}

// iovec and msghdr are the kernel's structures, with addresses of the traced process.
type (
	iovec  struct{ Base, Len uint64 }
	msghdr struct{ Name, NameLen, Iov, IovLen, Control, ControlLen, Flags uint64 }
)

// remainder is what a transfer has still to move.
type remainder struct {
	first     iovec  // the rest of the buffer in which it stopped; empty if it is complete
	iov, more uint64 // address and number of the program's iovecs after that buffer
}

// remainderOf reads the arguments of the call that r returns from.
func (f *Frozen) remainderOf(r *kernel.Regs) (remainder, error) {
	args, done := arch.Args(r), arch.Result(r)
	msg, buffers := msghdr{}, []iovec{{args[1], args[2]}}
	switch shapeOf(r) {
	case noTransfer, plainCall:
	case fileCall:
		buffers[0] = iovec{Len: args[3]}
	case randomCall:
		buffers[0] = iovec{args[0], args[1]}
	case spliceCall:
		buffers[0] = iovec{Len: args[4]}
	case batchCall:
		buffers[0] = iovec{Len: min(uint64(uint32(args[2])), maxIovecs)}
	case vectorCall:
		msg.Iov, msg.IovLen = args[1], uint64(uint32(args[2]))
	case messageCall:
		// The kernel has overwritten the size of a control buffer, so a second receive could not use it.
		if err := f.readStruct(args[1], &msg); err != nil || arch.Call(r) == unix.SYS_RECVMSG && msg.Control != 0 {
			return remainder{}, err
		}
	}
	if msg.IovLen != 0 {
		buffers = make([]iovec, min(msg.IovLen, maxIovecs))
		if err := f.readStruct(msg.Iov, buffers); err != nil {
			return remainder{}, err
		}
	}
	var rest remainder
	var start uint64
	for i, b := range buffers {
		end := start + min(b.Len, maxTransfer-start)
		if start <= done && done < end {
			rest = remainder{first: iovec{b.Base + done - start, end - done}, iov: msg.Iov + uint64(i+1)*iovecSize}
		} else if rest.first.Len > 0 && start < maxTransfer {
			rest.more++
		}
		start = end
	}
	return rest, nil
}

// readTransfer finds out whether the stop has interrupted a transfer of th, or the remainder of one.
func (f *Frozen) readTransfer(th *Thread) error {
	r := th.Regs
	if !arch.Native(&r) {
		return nil
	}
	if shapeOf(&r) != noTransfer && f.rewound(&r) {
		arch.SetCall(&th.Regs, arch.NoCall)
		th.dirty = true
		return nil
	}
	end, err := f.leaveRemainder(&r)
	if err != nil || shapeOf(&r) == noTransfer {
		return err
	}
	rest, err := f.remainderOf(&r)
	if err != nil {
		return err
	}
	partial := false
	if rest.first.Len > 0 {
		if partial, err = f.movesAll(&r); err != nil {
			return err
		}
	}
	switch {
	case !partial:
		arch.SetCall(&r, arch.NoCall) // the result stands
	case end != 0:
		th.end = end
	default:
		th.end = f.endOf(th, &r, 0)
	}
	th.Regs, th.dirty = r, true
	return nil
}

// movesAll reports whether the call of r, undisturbed, waits until it has moved all its bytes.
func (f *Frozen) movesAll(r *kernel.Regs) (bool, error) {
	if arch.Call(r) == unix.SYS_GETRANDOM {
		return true, nil
	}
	args := arch.Args(r)
	fd := args[0]
	if arch.Call(r) == unix.SYS_SPLICE {
		fd = args[2]
	}
	kind, err := blockingKind(f, int(int32(fd))) //nolint:gosec // as the kernel takes it
	if err != nil {
		return false, err
	}
	flags := args[3]
	if shapeOf(r) == messageCall {
		flags = args[2]
	}
	const never = unix.MSG_DONTWAIT | unix.MSG_OOB | unix.MSG_PEEK | unix.MSG_ERRQUEUE | unix.MSG_ZEROCOPY | unix.MSG_FASTOPEN
	switch arch.Call(r) {
	case unix.SYS_READ, unix.SYS_READV:
		return kind == endlessDevice, nil
	case unix.SYS_RECVFROM, unix.SYS_RECVMSG:
		return kind == streamSocket && flags&(never|unix.MSG_WAITALL) == unix.MSG_WAITALL, nil
	case unix.SYS_SENDTO, unix.SYS_SENDMSG:
		return kind == streamSocket && flags&never == 0, nil
	case unix.SYS_SENDMMSG:
		return kind == messageSocket && flags&never == 0, nil
	case unix.SYS_SENDFILE, unix.SYS_SPLICE:
		return kind == streamSocket, nil
	case unix.SYS_PWRITEV2:
		if args[5]&unix.RWF_NOWAIT != 0 {
			return false, nil
		}
	}
	return kind != otherFile && kind != messageSocket, nil
}

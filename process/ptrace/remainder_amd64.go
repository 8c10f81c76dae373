package ptrace

import (
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/arch"
)

// remainderAt is the offset of the code in its page.
const remainderAt = 0xfbe

func remainderCode() []byte {
	return []byte{
		0x0f, 0x05, // 00 call: syscall
		0x48, 0x85, 0xc0, // 02 test rax, rax
		0x7e, 0x21, // 05 jle out
		0x48, 0x01, 0x04, 0x24, // 07 add [rsp], rax
		0x48, 0x2b, 0x44, 0x24, 0x08, // 0b sub rax, [rsp+8]
		0x75, 0x16, // 10 jne out
		0x48, 0x89, 0x44, 0x24, 0x08, // 12 mov [rsp+8], rax
		0x48, 0x8b, 0x44, 0x24, 0x10, // 17 mov rax, [rsp+16]
		0x48, 0x8b, 0x74, 0x24, 0x18, // 1c mov rsi, [rsp+24]
		0x48, 0x8b, 0x54, 0x24, 0x20, // 21 mov rdx, [rsp+32]
		0xeb, 0xd8, // 26 jmp call
		0x58,                   // 28 out: pop rax
		0x48, 0x83, 0xc4, 0x20, // 29 add rsp, 32
		0x5f, 0x5e, 0x5a, 0x41, 0x5a, // 2d pop rdi, rsi, rdx, r10
		0x41, 0x58, 0x41, 0x59, // 32 pop r8, r9
		0x59, 0x9d, // 36 pop rcx; popfq
		0x48, 0x8d, 0xa4, 0x24, 0x10, 0x01, 0, 0, // 38 lea rsp, [rsp+272]
		0xff, 0xe1, // 40 jmp rcx
	}
}

// remainderFrame is what that code keeps on the stack, below the red zone.
type remainderFrame struct {
	Done                       uint64    // bytes moved so far
	First                      uint64    // the count after which the second call is made; 0: there is none
	Second                     [3]uint64 // its rax, rsi and rdx
	RDI, RSI, RDX, R10, R8, R9 uint64    // the program's
	Next, Flags, Nr            uint64    // its rip, rflags and call
	End                        int64     // when the socket's timeout expires, CLOCK_MONOTONIC in ns; 0: never
	Iov                        iovec
	Msg                        [2]msghdr
}

// Offsets in a remainderFrame, and its size.
const (
	remainderIov  = 15 * 8
	remainderMsg  = remainderIov + iovecSize
	msghdrSize    = 7 * 8
	remainderSize = remainderMsg + 2*msghdrSize
)

// leaveRemainder turns the registers of a thread that was stopped in a call for a remainder into those
// of the program's own call, with the count so far. It returns the deadline if nothing was moved since
// the last stop. At any other instruction the code needs no help: it is ordinary program memory.
func (f *Frozen) leaveRemainder(r *kernel.Regs) (end time.Duration, err error) {
	errno := Errno(int64(r.Rax))
	stopped := int64(r.Rax) > 0 || errno == unix.EINTR || errno >= restartSys && errno <= restartNoHand
	if int64(r.Orig_rax) < 0 || r.Rip&0xfff != remainderAt+arch.SyscallLen || !stopped || !f.holds(r.Rip-arch.SyscallLen, remainderCode()) {
		return 0, nil
	}
	var fr remainderFrame
	if err := f.readStruct(r.Rsp, &fr); err != nil {
		return 0, err
	}
	if errno != 0 {
		r.Rax, end = 0, time.Duration(fr.End)
	}
	r.Rax += fr.Done
	r.Rdi, r.Rsi, r.Rdx, r.R10, r.R8, r.R9 = fr.RDI, fr.RSI, fr.RDX, fr.R10, fr.R8, fr.R9
	r.Rip, r.Rcx, r.Eflags, r.Orig_rax = fr.Next, fr.Next, fr.Flags, fr.Nr
	r.Rsp += redZone + remainderSize
	return end, nil
}

// resumeTransfer sends th to the code at the given address.
func (f *Frozen) resumeTransfer(th *Thread, code uint64) error {
	r := th.Regs
	rest, err := f.remainderOf(&r)
	if err != nil || rest.first.Len == 0 {
		return err
	}
	fr := remainderFrame{
		Done: r.Rax, RDI: r.Rdi, RSI: r.Rsi, RDX: r.Rdx, R10: r.R10, R8: r.R8, R9: r.R9,
		Next: r.Rip, Flags: r.Eflags, Nr: r.Orig_rax, End: int64(th.end), Iov: rest.first,
	}
	if rest.more > 0 {
		fr.First = rest.first.Len
	}
	if err := f.avoidSIGPIPE(th, &r); err != nil {
		return err
	}
	r.Rsp -= redZone + remainderSize
	switch shapeOf(&r) {
	case noTransfer, plainCall:
		r.Rsi, r.Rdx = rest.first.Base, rest.first.Len
	case fileCall:
		r.R10 = rest.first.Len
	case randomCall:
		r.Rdi, r.Rsi = rest.first.Base, rest.first.Len
	case spliceCall: // once it has moved something, it does not wait for the pipe
		r.R8, r.R9 = rest.first.Len, r.R9|unix.SPLICE_F_NONBLOCK
	case batchCall:
		r.Rsi, r.Rdx = r.Rsi+fr.Done*mmsghdrSize, rest.first.Len
	case vectorCall:
		r.Rsi, r.Rdx = r.Rsp+remainderIov, 1
		fr.Second = [3]uint64{r.Orig_rax, rest.iov, rest.more}
	case messageCall: // without control data, which went with the first byte
		r.Rsi = r.Rsp + remainderMsg
		fr.Msg = [2]msghdr{{Iov: r.Rsp + remainderIov, IovLen: 1}, {Iov: rest.iov, IovLen: rest.more}}
		fr.Second = [3]uint64{r.Orig_rax, r.Rsi + msghdrSize, r.Rdx}
	}
	if err := f.writeStruct(r.Rsp, &fr); err != nil {
		return err
	}
	r.Rip = code + arch.SyscallLen
	f.SetRegs(th, interrupted(r))
	return nil
}

// avoidSIGPIPE adds MSG_NOSIGNAL to a send: a socket raises no SIGPIPE in a call that has sent something.
func (f *Frozen) avoidSIGPIPE(th *Thread, r *kernel.Regs) error {
	if filtered(f, th) { // its filter may allow nothing but the program's own call
		return nil
	}
	switch r.Orig_rax {
	case unix.SYS_SENDTO:
		r.R10 |= unix.MSG_NOSIGNAL
	case unix.SYS_SENDMSG:
		r.Rdx |= unix.MSG_NOSIGNAL
	case unix.SYS_WRITE, unix.SYS_WRITEV:
		if kind, err := blockingKind(f, int(int32(r.Rdi))); err != nil || kind != streamSocket { //nolint:gosec // as the kernel takes it
			return err
		}
		r.Orig_rax, r.Rdx = unix.SYS_SENDMSG, unix.MSG_NOSIGNAL
	}
	return nil
}

// rewound reports whether a thread has stopped once more after the kernel set it back to repeat a call.
// rax then holds the call's number, and no count.
func (f *Frozen) rewound(r *kernel.Regs) bool {
	return r.Rax == r.Orig_rax && f.holds(r.Rip, []byte(arch.SyscallInsn))
}

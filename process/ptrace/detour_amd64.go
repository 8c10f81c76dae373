package ptrace

import (
	"math"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/arch"
)

// detourInPadding is the offset of the code in a page of the program's own; in ours it is 0.
const detourInPadding = 0xf80

// detourOffset returns the offset of rip in the code, assuming that it is there.
func detourOffset(rip uint64) uint64 { return (rip & 0xfff) % detourInPadding }

// Offsets of rip in the code.
const (
	detourCall   = 0x00 // before the call itself
	detourSocket = 0x14 // before a poll of the socket that the call will wait for
)

func detourCode() []byte {
	return []byte{
		0x0f, 0x05, // 00 syscall
		0x5f,       // 02 back: pop rdi
		0x5e,       // 03 pop rsi
		0x5a,       // 04 pop rdx
		0x41, 0x5a, // 05 pop r10
		0x41, 0x58, // 07 pop r8
		0x59,                                  // 09 pop rcx
		0x48, 0x8d, 0xa4, 0x24, 0xb0, 0, 0, 0, // 0a lea rsp, [rsp+176]
		0xff, 0xe1, // 12 jmp rcx
		0x0f, 0x05, // 14 syscall
		0x89, 0xc1, // 16 mov ecx, eax
		0xe3, 0x07, // 18 jrcxz late
		0x8d, 0x49, 0xff, // 1a lea ecx, [rcx-1]
		0xe3, 0x09, // 1d jrcxz ready
		0xeb, 0xe1, // 1f jmp back
		0x48, 0x8b, 0x44, 0x24, 0x40, // 21 late: mov rax, [rsp+64]
		0xeb, 0xda, // 26 jmp back
		0x48, 0x8b, 0x44, 0x24, 0x30, // 28 ready: mov rax, [rsp+48]
		0x48, 0x89, 0x44, 0x24, 0x28, // 2d mov [rsp+40], rax
		0x48, 0x8b, 0x44, 0x24, 0x38, // 32 mov rax, [rsp+56]
		0xeb, 0xc9, // 37 jmp back
	}
}

// frame is what a detour keeps on the stack.
type frame struct {
	RDI, RSI, RDX, R10, R8 uint64 // the program's
	Next                   uint64 // rip after its syscall instruction
	Insn                   uint64 // rip at that instruction
	Nr                     uint64 // of its call
	Late                   int64  // result of a socket call that times out
	End                    int64  // when it times out, CLOCK_MONOTONIC in ns
	Arg                    [2]uint64
}

const (
	frameSize = 12 * 8
	frameArg  = 10 * 8 // offset of Arg: a timespec, or a pollfd
	redZone   = 128
)

// isDetour reports whether rip could be that of a call in the page. readDetour checks whether it
// really is.
func isDetour(rip uint64) bool {
	switch detourOffset(rip) {
	case detourCall, detourCall + arch.SyscallLen, detourSocket, detourSocket + arch.SyscallLen:
		return true
	}
	return false
}

// readDetour returns the frame of a thread that is in a detour with r, or nil.
func (f *Frozen) readDetour(r *kernel.Regs) (*frame, error) {
	if !isDetour(r.Rip) || !f.holds(r.Rip-detourOffset(r.Rip), detourCode()) {
		return nil, nil //nolint:nilnil // most threads are in none
	}
	fr := &frame{}
	return fr, f.readStruct(r.Rsp, fr)
}

// leave undoes what the detour with frame fr changed in r, as if the program's
// own call had been stopped.
func (fr *frame) leave(r *kernel.Regs) {
	at := detourOffset(r.Rip)
	r.Rdi, r.Rsi, r.Rdx, r.R10, r.R8 = fr.RDI, fr.RSI, fr.RDX, fr.R10, fr.R8
	r.Rsp += redZone + frameSize
	r.Rcx = fr.Next
	if at != detourCall+arch.SyscallLen { // the call itself has not begun
		r.Rip, r.Rax, r.Orig_rax = fr.Insn, fr.Nr, ^uint64(0)
		return
	}
	r.Rip, r.Orig_rax = fr.Next, fr.Nr
}

// detour sends th, which is about to make the call of r, to the page.
func (f *Frozen) detour(th *Thread, r kernel.Regs, l limit, code uint64) error {
	now := monotonic()
	if th.left != 0 {
		th.end = now + th.left
	}
	left := max(0, th.end-now)
	// A filter may forbid the poll. The program's own call then waits for its whole timeout again,
	// and the first stop after the deadline ends it.
	noPoll := l.option != 0 && filtered(f, th)
	if noPoll && left == 0 {
		r.Rip, r.Rax = r.Rip+arch.SyscallLen, errnoResult(socketTimeout(r.Rax))
		f.SetRegs(th, r)
		return nil
	}
	fr := frame{
		RDI: r.Rdi, RSI: r.Rsi, RDX: r.Rdx, R10: r.R10, R8: r.R8,
		Next: r.Rip + arch.SyscallLen, Insn: r.Rip, Nr: r.Rax, End: int64(th.end),
	}
	r.Rsp -= redZone + frameSize
	r.Rip = code + detourCall
	switch ms := uint64(min((left+time.Millisecond-1)/time.Millisecond, math.MaxInt32)); {
	case noPoll:
	case l.option != 0:
		fr.Arg[0], fr.Late = uint64(uint32(r.Rdi))|unix.POLLIN<<32, -int64(socketTimeout(r.Rax))
		if l.option == unix.SO_SNDTIMEO {
			fr.Arg[0] = uint64(uint32(r.Rdi)) | unix.POLLOUT<<32
		}
		r.Rip = code + detourSocket
		r.Rax, r.Rdi, r.Rsi, r.Rdx = unix.SYS_POLL, r.Rsp+frameArg, 1, ms
	case l.unit != 0:
		arch.SetArg(&r, l.arg, ms)
	default:
		left = (left + l.frac - 1) / l.frac * l.frac
		fr.Arg = [2]uint64{uint64(left / time.Second), uint64(left % time.Second / l.frac)}
		arch.SetArg(&r, l.arg, r.Rsp+frameArg)
	}
	if err := f.writeStruct(r.Rsp, &fr); err != nil {
		return err
	}
	th.Regs, th.dirty, th.end, th.left = interrupted(r), true, 0, 0
	return nil
}

package proc

import (
	"context"
	"errors"
	"math"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel"
)

// A call that is repeated after a stop has less time left than its arguments say. So it takes a
// detour: the thread makes the call from a page of ours, with the remaining time. The code there
// then restores the argument registers, which a system call preserves, and jumps to just after the
// program's own `syscall`. The registers' values are on the thread's stack, below the red zone,
// where a signal frame would be: they last as long as the call does, even while a handler runs.
//
// The page is mapped on first use and stays: a handler that interrupted a call may return to it at
// any time. The page is ordinary program memory, so it is restored with an image.

// detourInPadding is the offset of the code in a page of the program's own; in ours it is 0.
const detourInPadding = 0xf80

// detourOffset returns the offset of rip in the code, assuming that it is there.
func detourOffset(rip uint64) uint64 { return (rip & 0xfff) % detourInPadding }

// Offsets of rip in the code.
const (
	detourCall   = 0x00 // before the call itself
	detourSocket = 0x14 // before a poll of the socket that the call will wait for
	insnLen      = syscallInsnLen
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
	case detourCall, detourCall + insnLen, detourSocket, detourSocket + insnLen:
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

func (f *Frozen) isDetourPage(addr uint64) bool { return f.holds(addr, detourCode()) }

// leave undoes what the detour with frame fr changed in r, as if the program's
// own call had been stopped.
func (fr *frame) leave(r *kernel.Regs) {
	at := detourOffset(r.Rip)
	r.Rdi, r.Rsi, r.Rdx, r.R10, r.R8 = fr.RDI, fr.RSI, fr.RDX, fr.R10, fr.R8
	r.Rsp += redZone + frameSize
	r.Rcx = fr.Next
	if at != detourCall+insnLen { // the call itself has not begun
		r.Rip, r.Rax, r.Orig_rax = fr.Insn, fr.Nr, ^uint64(0)
		return
	}
	r.Rip, r.Orig_rax = fr.Next, fr.Nr
}

// detours sends threads that will repeat an interrupted wait to the page, so that
// they wait only for the time that is left. Where the address space or the stack
// has no room for that, they wait for the whole time again. Interrupted transfers resume, too.
// Without inject it makes no system call in the process.
func (f *Frozen) detours(ctx context.Context, inject bool) (err error) {
	if err := f.resumeTransfers(ctx, inject); err != nil {
		return err
	}
	var code uint64
	for _, th := range f.Threads {
		r := th.Regs
		if int64(r.Orig_rax) >= 0 && -int64(r.Rax) == restartNoHand {
			r = again(r)
		}
		if th.end == 0 && th.left == 0 || int64(r.Orig_rax) >= 0 {
			continue // no timeout, or the kernel keeps the deadline
		}
		l, ok := limitOf(r.Rax, argValues(&r))
		if !ok || f.dispatches(th) {
			continue
		}
		if code == 0 {
			if code, err = f.placeDetourCode(ctx, inject); err != nil || code == 0 {
				return err
			}
		}
		if e := f.detour(th, r, l, code); !errors.Is(e, unix.EFAULT) {
			err = errors.Join(err, e)
		}
	}
	return err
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
	noPoll := l.option != 0 && filtered(th)
	if noPoll && left == 0 {
		r.Rip, r.Rax = r.Rip+insnLen, errnoResult(socketTimeout(r.Rax))
		f.SetRegs(th, r)
		return nil
	}
	fr := frame{
		RDI: r.Rdi, RSI: r.Rsi, RDX: r.Rdx, R10: r.R10, R8: r.R8,
		Next: r.Rip + insnLen, Insn: r.Rip, Nr: r.Rax, End: int64(th.end),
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
		*arguments(&r)[l.arg] = ms
	default:
		left = (left + l.frac - 1) / l.frac * l.frac
		fr.Arg = [2]uint64{uint64(left / time.Second), uint64(left % time.Second / l.frac)}
		*arguments(&r)[l.arg] = r.Rsp + frameArg
	}
	if err := f.writeStruct(r.Rsp, &fr); err != nil {
		return err
	}
	th.Regs, th.dirty, th.end, th.left = interrupted(r), true, 0, 0
	return nil
}

// socketTimeout returns the error of system call nr when its socket's timeout expires.
func socketTimeout(nr uint64) unix.Errno {
	if nr == unix.SYS_CONNECT {
		return unix.EINPROGRESS
	}
	return unix.EAGAIN
}

// placeDetourCode returns the address of the code, or 0 if the process has no room for it. A process
// that cannot be made to map the page is stopped all the same, by checkpoints that are then refused;
// it gets the code in the padding after some of its own.
func (f *Frozen) placeDetourCode(ctx context.Context, inject bool) (uint64, error) {
	if inject {
		page, err := f.detourPage(ctx)
		if err == nil || errors.Is(err, kernel.ErrGone) || errors.Is(err, errNoDetourPage) {
			return page, err
		}
	}
	page, err := f.paddedPage()
	if err != nil || page == 0 {
		return 0, err
	}
	return page + detourInPadding, f.WriteForce(page+detourInPadding, detourCode())
}

// dispatches reports whether a call that th makes from another address might go to a signal handler.
func (f *Frozen) dispatches(th *Thread) bool {
	on, err := f.sys.DispatchesCalls(th.TID)
	return err == nil && on
}

// Scratch returns the address of 1 KiB that only tracers write to, with WriteForce. It lies in the page
// of the detours, and so stays in the process and its images.
//
// Expected errors: as for Batch.Run.
func (f *Frozen) Scratch(ctx context.Context) (at uint64, err error) {
	err = f.t.Do(func() error {
		if at, err = f.detourPage(ctx); err == nil {
			at += 0x800
		}
		return err
	})
	return at, err
}

// detourPage returns the address of the page, which it makes when the process
// has none.
func (f *Frozen) detourPage(ctx context.Context) (uint64, error) {
	if at := f.t.detours[f.PID]; at != 0 && f.isDetourPage(at) {
		return at, nil
	}
	maps, err := f.Maps()
	if err != nil {
		return 0, err
	}
	for _, m := range maps { // another tracer may have made it, or a parent may have had it
		if !m.Shared && m.Path == "" && m.Prot == unix.PROT_READ|unix.PROT_EXEC && f.isDetourPage(m.Start) {
			f.t.detours[f.PID] = m.Start
			return m.Start, nil
		}
	}
	if f.resident {
		return 0, errNoDetourPage
	}
	b := f.Batch(f.Leader())
	mmap := b.Call(unix.SYS_MMAP, detourPageArgs()...)
	if err := b.Run(ctx); err != nil {
		return 0, err
	}
	at := uint64(mmap.Ret)
	if err := f.WriteForce(at, detourCode()); err != nil {
		b.Call(unix.SYS_MUNMAP, at, 4096)
		return 0, errors.Join(err, b.Run(ctx))
	}
	f.t.detours[f.PID] = at
	return at, nil
}

// detourPageArgs are the arguments of the mmap(2) that makes the page.
func detourPageArgs() []uint64 {
	return []uint64{0, 4096, unix.PROT_READ | unix.PROT_EXEC, unix.MAP_PRIVATE | unix.MAP_ANONYMOUS, ^uint64(0), 0}
}

package proc

import (
	"bytes"
	"context"
	"debug/elf"
	"encoding/binary"
	"errors"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel"
)

// The remainder of a transfer is moved by code of ours in the process, as in a detour. It makes one
// call for the buffer in which the transfer stopped and one for the buffers after it, and returns
// the sum of all counts to the program. After an error, or a signal with a handler, it returns the
// count so far, as the kernel does.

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
	if int64(r.Orig_rax) < 0 || r.Rip&0xfff != remainderAt+insnLen || !stopped || !f.holds(r.Rip-insnLen, remainderCode()) {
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

// resumeTransfers makes the threads with an interrupted transfer move its remainder when they are
// thawed. Without inject, as after a freeze that failed half way, it makes no system call in the process.
func (f *Frozen) resumeTransfers(ctx context.Context, inject bool) (err error) {
	var code uint64
	for _, th := range f.Threads {
		if !inject && !th.known || shapeOf(&th.Regs) == noTransfer {
			continue
		}
		if th.left != 0 {
			th.end = monotonic() + th.left
		}
		if th.end != 0 && th.end <= monotonic() {
			continue // the socket's timeout has expired
		}
		if code == 0 {
			if code, err = f.placeRemainderCode(ctx, inject); err != nil || code == 0 {
				return err
			}
		}
		e := f.resumeTransfer(th, code)
		if errors.Is(e, unix.EFAULT) && inject { // a stack grows only when the process itself writes to it
			b := f.Batch(th)
			b.Call(unix.SYS_CLOCK_GETTIME, unix.CLOCK_MONOTONIC, th.Regs.Rsp-redZone-remainderSize)
			if b.Run(ctx) == nil {
				e = f.resumeTransfer(th, code)
			}
		}
		if !errors.Is(e, unix.EFAULT) { // with a full stack, the short count stands
			err = errors.Join(err, e)
		}
	}
	return err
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
	r.Rip = code + insnLen
	f.SetRegs(th, interrupted(r))
	return nil
}

// avoidSIGPIPE adds MSG_NOSIGNAL to a send: a socket raises no SIGPIPE in a call that has sent something.
func (f *Frozen) avoidSIGPIPE(th *Thread, r *kernel.Regs) error {
	if filtered(th) { // its filter may allow nothing but the program's own call
		return nil
	}
	switch r.Orig_rax {
	case unix.SYS_SENDTO:
		r.R10 |= unix.MSG_NOSIGNAL
	case unix.SYS_SENDMSG:
		r.Rdx |= unix.MSG_NOSIGNAL
	case unix.SYS_WRITE, unix.SYS_WRITEV:
		if kind, err := f.blockingKind(r.Rdi); err != nil || kind != streamSocket {
			return err
		}
		r.Orig_rax, r.Rdx = unix.SYS_SENDMSG, unix.MSG_NOSIGNAL
	}
	return nil
}

// placeRemainderCode returns the address of the code, or 0 if the process has no room for it.
func (f *Frozen) placeRemainderCode(ctx context.Context, inject bool) (uint64, error) {
	at, err := f.placeDetourCode(ctx, inject)
	if err != nil || at == 0 {
		return 0, err
	}
	at = at&^0xfff + remainderAt
	return at, f.WriteForce(at, remainderCode())
}

// paddedPage returns the last page of an ELF code segment that ends before detourInPadding, or 0.
func (f *Frozen) paddedPage() (uint64, error) {
	maps, err := f.Maps()
	if err != nil {
		return 0, err
	}
	var head Map // the start of the file, with its program headers
	for _, m := range maps {
		if m.Offset == 0 {
			head = m
		}
		if m.Shared || m.Ino == 0 || m.Ino != head.Ino || m.Prot != unix.PROT_READ|unix.PROT_EXEC {
			continue
		}
		var h elf.Header64
		if f.readStruct(head.Start, &h) != nil || !bytes.HasPrefix(h.Ident[:], []byte(elf.ELFMAG)) {
			continue
		}
		segments := make([]elf.Prog64, h.Phnum)
		if f.readStruct(head.Start+h.Phoff, segments) != nil {
			continue
		}
		last := m.Offset + m.Len() - 4096
		for _, s := range segments {
			code := elf.ProgType(s.Type) == elf.PT_LOAD && elf.ProgFlag(s.Flags)&elf.PF_X != 0
			if end := s.Off + s.Memsz; code && last < end && end <= last+detourInPadding {
				return m.End - 4096, nil
			}
		}
	}
	return 0, nil
}

// holds reports whether the process has code at addr.
func (f *Frozen) holds(addr uint64, code []byte) bool {
	b := make([]byte, len(code))
	return twice(func() error { return f.ReadMem(addr, b) }) == nil && bytes.Equal(b, code)
}

// readStruct fills v, a pointer or slice of fixed-size values, from addr.
func (f *Frozen) readStruct(addr uint64, v any) error {
	b := make([]byte, binary.Size(v))
	if err := f.ReadMem(addr, b); err != nil {
		return err
	}
	_, err := binary.Decode(b, binary.LittleEndian, v)
	return err
}

// writeStruct is the inverse of readStruct.
func (f *Frozen) writeStruct(addr uint64, v any) error {
	b, err := binary.Append(nil, binary.LittleEndian, v)
	if err != nil {
		return err
	}
	return f.WriteMem(addr, b)
}

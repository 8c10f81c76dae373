package ptrace

import (
	"bytes"
	"context"
	"debug/elf"
	"encoding/binary"
	"errors"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel/arch"
	"github.com/lampause/lampause/internal/kernel/procfs"
)

// The remainder of a transfer is moved by code of ours in the process, as in a detour. It makes one
// call for the buffer in which the transfer stopped and one for the buffers after it, and returns
// the sum of all counts to the program. After an error, or a signal with a handler, it returns the
// count so far, as the kernel does.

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
			b.Call(unix.SYS_CLOCK_GETTIME, unix.CLOCK_MONOTONIC, arch.SP(&th.Regs)-redZone-remainderSize)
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

// placeRemainderCode returns the address of the code, or 0 if the process has no room for it.
func (f *Frozen) placeRemainderCode(ctx context.Context, inject bool) (uint64, error) {
	at, err := f.placeDetourCode(ctx, inject)
	if err != nil || at == 0 {
		return 0, err
	}
	return writeRemainderCode(f, at)
}

// writeRemainderCode adds the code to the page of the detours, unless it is there: see Scratch.
func writeRemainderCode(f *Frozen, detours uint64) (uint64, error) {
	at, code := detours&^(arch.PageSize-1)+remainderAt, remainderCode()
	if have := make([]byte, len(code)); f.ReadForce(at, have) == nil && bytes.Equal(have, code) {
		return at, nil
	}
	return at, f.WriteForce(at, code)
}

// paddedPage returns the last page of an ELF code segment that ends before detourInPadding, or 0.
func (f *Frozen) paddedPage() (uint64, error) {
	maps, err := f.Maps()
	if err != nil {
		return 0, err
	}
	var head procfs.Map // the start of the file, with its program headers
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
		last := m.Offset + m.Len() - arch.PageSize
		for _, s := range segments {
			code := elf.ProgType(s.Type) == elf.PT_LOAD && elf.ProgFlag(s.Flags)&elf.PF_X != 0
			if end := s.Off + s.Memsz; code && last < end && end <= last+detourInPadding {
				return m.End - arch.PageSize, nil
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

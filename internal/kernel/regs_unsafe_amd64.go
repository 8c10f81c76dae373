package kernel

import (
	"runtime"
	"unsafe"

	"golang.org/x/sys/unix"
)

const (
	ntX86XState = 0x202 // NT_X86_XSTATE
	xstateMax   = 16384 // more than any XSAVE area in use (AMX: 11008 bytes)
)

// Words returns r as the 27 words of the image, in the kernel's order.
func Words(r *Regs) [27]uint64 { return *(*[27]uint64)(unsafe.Pointer(r)) }

// FromWords is the inverse of Words.
func FromWords(w *[27]uint64) Regs { return *(*Regs)(unsafe.Pointer(w)) }

// GetRegs reads the general registers of a stopped thread.
func (s *Sys) GetRegs(tid int) (Regs, error) {
	var r Regs
	err := s.do("ptrace getregs", tid, func() error {
		return ptracePtr(unix.PTRACE_GETREGS, tid, 0, unsafe.Pointer(&r))
	})
	return r, err
}

// SetRegs writes the general registers of a stopped thread.
func (s *Sys) SetRegs(tid int, r *Regs) error {
	return s.do("ptrace setregs", tid, func() error {
		return ptracePtr(unix.PTRACE_SETREGS, tid, 0, unsafe.Pointer(r))
	})
}

// GetXState returns the whole XSAVE area (x87, SSE, AVX, ...) of a stopped
// thread; its length depends on the CPU.
func (s *Sys) GetXState(tid int) ([]byte, error) {
	buf := make([]byte, xstateMax)
	iov := unix.Iovec{Base: &buf[0], Len: uint64(len(buf))}
	err := s.do("ptrace getregset xstate", tid, func() error {
		return ptracePtr(unix.PTRACE_GETREGSET, tid, ntX86XState, unsafe.Pointer(&iov))
	})
	runtime.KeepAlive(buf)
	if err != nil {
		return nil, err
	}
	return append([]byte(nil), buf[:iov.Len]...), nil
}

// SetXState writes what GetXState returned on a CPU with the same features.
//
// Expected errors: *Error with EINVAL or EFAULT when b does not fit the CPU.
func (s *Sys) SetXState(tid int, b []byte) error {
	if len(b) == 0 {
		return &Error{Op: "ptrace setregset xstate", PID: tid, Errno: unix.EINVAL}
	}
	iov := unix.Iovec{Base: &b[0], Len: uint64(len(b))}
	err := s.do("ptrace setregset xstate", tid, func() error {
		return ptracePtr(unix.PTRACE_SETREGSET, tid, ntX86XState, unsafe.Pointer(&iov))
	})
	runtime.KeepAlive(b)
	return err
}

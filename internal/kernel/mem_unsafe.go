package kernel

import (
	"unsafe"

	"golang.org/x/sys/unix"
)

// transferAtOnce reports whether one process_vm_readv(2) or process_vm_writev(2) has moved all of a small buffer. It
// allocates nothing, as every intercepted call takes this way.
func transferAtOnce(call uintptr, pid int, addr uint64, buf []byte) bool {
	if len(buf) == 0 || len(buf) > unix.PathMax {
		return false
	}
	local, remote := unix.Iovec{Base: &buf[0], Len: uint64(len(buf))}, unix.RemoteIovec{Base: uintptr(addr), Len: len(buf)}
	n, _, errno := unix.Syscall6(call, uintptr(pid), uintptr(unsafe.Pointer(&local)), 1, uintptr(unsafe.Pointer(&remote)), 1, 0)
	return errno == 0 && int(n) == len(buf)
}

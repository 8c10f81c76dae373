package kernel

import (
	"unsafe"

	"golang.org/x/sys/unix"
)

// SendNow sends as much as a connected socket accepts without blocking, and WriteNow writes to a
// file that never blocks. Both bypass Go's scheduler: for a thread that does little else,
// notifying it costs more than the call. Neither allocates.
//
// Expected errors: those of send(2), among them EAGAIN.
func SendNow(fd int, b []byte) (int, error) {
	return resultOf(unix.RawSyscall6(unix.SYS_SENDTO, uintptr(fd), uintptr(unsafe.Pointer(unsafe.SliceData(b))),
		uintptr(len(b)), unix.MSG_DONTWAIT|unix.MSG_NOSIGNAL, 0, 0))
}

// WriteNow is described at SendNow.
//
// Expected errors: those of write(2).
func WriteNow(fd int, b []byte) (int, error) {
	return resultOf(unix.RawSyscall(unix.SYS_WRITE, uintptr(fd), uintptr(unsafe.Pointer(unsafe.SliceData(b))), uintptr(len(b))))
}

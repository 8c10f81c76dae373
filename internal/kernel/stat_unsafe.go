package kernel

import (
	"unsafe"

	"golang.org/x/sys/unix"
)

// StatusBytes returns the status of a file as it is in memory.
func StatusBytes[T unix.Stat_t | unix.Statx_t](st *T) []byte {
	return unsafe.Slice((*byte)(unsafe.Pointer(st)), unsafe.Sizeof(*st))
}

// StatTakesNull reports whether the stat calls take a null pointer for an empty path, as they do from Linux 6.11 on.
func StatTakesNull() bool {
	const closed = 1<<31 - 1
	_, _, errno := unix.RawSyscall6(unix.SYS_STATX, closed, 0, unix.AT_EMPTY_PATH, 0, 0, 0)
	return errno == unix.EBADF
}

package kernel

import (
	"runtime"
	"unsafe"

	"golang.org/x/sys/unix"
)

// MaxNodes is the number of bits in a mask of NUMA nodes.
const MaxNodes = 1024

// PageNodes returns the NUMA node of the page at each address of process pid. It is negative for a page that
// takes no memory or is not mapped, and for all if the kernel does not tell. Source: move_pages(2).
func PageNodes(pid int, addrs []uint64) []int32 { return movePages(pid, addrs, nil) }

// MovePages moves the pages at addrs that only process pid maps to a NUMA node, as far as the kernel does.
func MovePages(pid int, addrs []uint64, node int) {
	nodes := make([]int32, len(addrs))
	for i := range nodes {
		nodes[i] = int32(node) //nolint:gosec // below MaxNodes
	}
	movePages(pid, addrs, nodes)
}

func movePages(pid int, addrs []uint64, nodes []int32) []int32 {
	status := make([]int32, len(addrs))
	for i := range status {
		status[i] = -1
	}
	_, _, _ = unix.Syscall6(unix.SYS_MOVE_PAGES, uintptr(pid), uintptr(len(addrs)), uintptr(unsafe.Pointer(unsafe.SliceData(addrs))),
		uintptr(unsafe.Pointer(unsafe.SliceData(nodes))), uintptr(unsafe.Pointer(unsafe.SliceData(status))), 0) // status tells
	return status
}

// PreferNode calls fn on a thread that takes new pages from a NUMA node while that has free ones, also those of
// another process or a file that fn writes to. If the kernel refuses the node, fn runs all the same.
// Source: set_mempolicy(2).
func PreferNode(node int, fn func() error) error {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	var mode int32
	var was, now [MaxNodes / 64]uint64
	set := func(mode int32, mask *[MaxNodes / 64]uint64) bool {
		_, _, errno := unix.RawSyscall(unix.SYS_SET_MEMPOLICY, uintptr(mode), uintptr(unsafe.Pointer(mask)), MaxNodes+1)
		return errno == 0
	}
	now[node/64] = 1 << (node % 64)
	_, _, errno := unix.RawSyscall6(unix.SYS_GET_MEMPOLICY, uintptr(unsafe.Pointer(&mode)), uintptr(unsafe.Pointer(&was)), MaxNodes, 0, 0, 0)
	if errno == 0 && set(unix.MPOL_PREFERRED, &now) {
		defer set(mode, &was)
	}
	return fn()
}

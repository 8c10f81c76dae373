package kernel

import (
	"fmt"
	"sync/atomic"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// Shared is memory that another process has mapped, too; the two communicate through 32-bit words.
// Safe for concurrent use until it is closed.
type Shared struct{ mem []byte }

// MapShared maps the first size bytes of a file.
//
// Precondition: the file cannot be truncated (F_SEAL_SHRINK): touching a truncated page kills the
// caller.
//
// Expected errors: those of mmap(2).
func MapShared(fd, size int) (*Shared, error) {
	mem, err := unix.Mmap(fd, 0, size, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
	if err != nil {
		return nil, fmt.Errorf("mmap: %w", err)
	}
	return &Shared{mem}, nil
}

// word returns the word at an offset, which is a multiple of 4.
func (m *Shared) word(at int) *uint32 { return (*uint32)(unsafe.Pointer(&m.mem[at])) }

// Load reads a word.
func (m *Shared) Load(at int) uint32 { return atomic.LoadUint32(m.word(at)) }

// Store writes a word.
func (m *Shared) Store(at int, v uint32) { atomic.StoreUint32(m.word(at), v) }

// Copy returns size bytes, as they are at the moment: the other side may write them.
func (m *Shared) Copy(at, size int) []byte {
	out := make([]byte, 0, size)
	for ; len(out) < size; at += 4 {
		v := m.Load(at)
		out = append(out, byte(v), byte(v>>8), byte(v>>16), byte(v>>24))
	}
	return out[:size]
}

// Wait returns when the word is woken, at once if it is not v, and after limit at the latest. It
// may return spuriously. Source: futex(2).
func (m *Shared) Wait(at int, v uint32, limit time.Duration) {
	const wait = 0
	ts := unix.NsecToTimespec(int64(limit))
	_, _, _ = unix.Syscall6(unix.SYS_FUTEX, uintptr(unsafe.Pointer(m.word(at))), wait, uintptr(v), uintptr(unsafe.Pointer(&ts)), 0, 0)
}

// Wake wakes all waiters on the word.
func (m *Shared) Wake(at int) {
	const wake, all = 1, 1<<31 - 1
	_, _, _ = unix.Syscall6(unix.SYS_FUTEX, uintptr(unsafe.Pointer(m.word(at))), wake, all, 0, 0, 0)
}

// Close unmaps the memory.
func (m *Shared) Close() error { return unix.Munmap(m.mem) }

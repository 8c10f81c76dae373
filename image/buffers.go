package image

import (
	"fmt"

	"golang.org/x/sys/unix"
)

// hugeFrom is the size of a transfer from which it pays to have huge pages cleared for its buffers.
const hugeFrom = 16 << 20

// buffers is the memory of one transfer to or from a disk. It is aligned as O_DIRECT wants it, and takes no room
// before it is used.
type buffers struct {
	mem  []byte
	each int
}

// newBuffers maps n buffers of each bytes, through which about total bytes will pass.
//
// Large transfers get huge pages. A direct request has a segment for each physically contiguous part of its
// buffer, and with one for every page, a virtual disk was four times slower.
func newBuffers(n, each int, total int64) (buffers, error) {
	mem, err := unix.Mmap(-1, 0, n*each, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_PRIVATE|unix.MAP_ANONYMOUS)
	if err != nil {
		return buffers{}, fmt.Errorf("mmap: %w", err)
	}
	if total >= hugeFrom {
		_ = unix.Madvise(mem, unix.MADV_HUGEPAGE) // a kernel without huge pages is only slower
	}
	return buffers{mem, each}, nil
}

func (b buffers) at(i int) []byte { return b.mem[i*b.each : (i+1)*b.each : (i+1)*b.each] }

func (b buffers) close() { _ = unix.Munmap(b.mem) } // cannot fail for a mapping of ours

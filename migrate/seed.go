package migrate

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"os"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/arch"
)

// SeedPath is the path by which the seed is executed: its descriptor 0 is the file that SeedFile returned.
const SeedPath = "/proc/self/fd/0"

// SeedFile returns a memory file with the program of a seed, from which processes are cloned. The
// caller starts it, as a child of the process that is to be their parent, in the pod's namespaces, with
// CAP_CHECKPOINT_RESTORE (for the pids) and the file as descriptor 0; then it closes the file.
//
// Expected errors: those of memfd_create(2).
func SeedFile() (*os.File, error) {
	flags := unix.MFD_CLOEXEC
	if kernel.MemfdExec.Available() {
		flags |= unix.MFD_EXEC
	}
	fd, err := unix.MemfdCreate("lam-seed", flags)
	if err != nil {
		return nil, fmt.Errorf("migrate: seed: memfd_create: %w", err)
	}
	f := os.NewFile(uintptr(fd), "lam-seed")
	if _, err := f.Write(seedELF()); err != nil {
		return nil, errors.Join(fmt.Errorf("migrate: seed: %w", err), f.Close())
	}
	return f, nil
}

// seedELF returns a static program that waits for signals for ever: ELF
// header, one loaded segment, a header that asks for a stack that is not
// executable, and the code.
// Source: elf(5), pause(2).
func seedELF() []byte {
	const (
		base    = 0x10000
		headers = 64 + 2*56
	)
	code := arch.IdleCode()
	size := uint64(headers + len(code))
	var b bytes.Buffer
	put := func(v ...any) {
		for _, x := range v {
			_ = binary.Write(&b, binary.LittleEndian, x) // to memory: cannot fail
		}
	}
	b.WriteString("\x7fELF\x02\x01\x01")
	b.Write(make([]byte, 9))
	put(uint16(2), uint16(arch.ELFMachine), uint32(1))   // executable, machine, version
	put(uint64(base+headers), uint64(64), uint64(0))     // entry, program headers, sections
	put(uint32(0), uint16(64), uint16(56), uint16(2))    // flags, sizes, number of program headers
	put(uint16(64), uint16(0), uint16(0))                // no sections
	put(uint32(1), uint32(5), uint64(0), uint64(base))   // PT_LOAD, r-x
	put(uint64(base), size, size, uint64(arch.PageSize)) //
	put(uint32(0x6474e551), uint32(6), uint64(0))        // PT_GNU_STACK, rw-
	put(uint64(0), uint64(0), uint64(0), uint64(0), uint64(16))
	b.Write(code)
	return b.Bytes()
}

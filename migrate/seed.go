package migrate

import (
	"debug/elf"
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
	header := elf.Header64{
		Type: uint16(elf.ET_EXEC), Machine: uint16(arch.ELFMachine), Version: 1, Entry: base + headers,
		Phoff: 64, Ehsize: 64, Phentsize: 56, Phnum: 2, Shentsize: 64,
	}
	copy(header.Ident[:], elf.ELFMAG+"\x02\x01\x01")        // 64 bits, little-endian, version 1
	b, _ := binary.Append(nil, binary.LittleEndian, header) // of a fixed size: cannot fail
	b, _ = binary.Append(b, binary.LittleEndian, []elf.Prog64{
		{Type: uint32(elf.PT_LOAD), Flags: uint32(elf.PF_R | elf.PF_X), Vaddr: base, Paddr: base, Filesz: size, Memsz: size, Align: arch.PageSize},
		{Type: uint32(elf.PT_GNU_STACK), Flags: uint32(elf.PF_R | elf.PF_W), Align: 16},
	})
	return append(b, code...)
}

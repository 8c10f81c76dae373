package mpilib

import (
	"debug/elf"
	"encoding/binary"
	"path/filepath"

	"github.com/lampause/lampause/internal/kernel/arch"
)

// Stubs returns the contents of libraries, by soname, for a directory that comes first in LD_LIBRARY_PATH. Each is
// empty, and needs a file of s by its path. A link or a mount would change that file's $ORIGIN, by which it finds
// its own libraries. Its directory has other sonames, and libraries that are not to be replaced.
func (s Substitute) Stubs() map[string][]byte {
	stubs := map[string][]byte{}
	for soname, file := range s.files() {
		stubs[soname] = stub(soname, file)
	}
	return stubs
}

// stubImage is a stub, up to its strings. It is mapped at offset 0, so addresses are offsets.
type stubImage struct {
	Header   elf.Header64
	Segments [3]elf.Prog64
	Dynamic  [8]elf.Dyn64
	Symbols  [1]elf.Sym64
}

// stub makes a library that needs file, and lets that find libraries beside it. Source: elf(5).
func stub(soname, file string) []byte {
	var im stubImage
	size := func(v any) uint64 { return uint64(binary.Size(v)) } //nolint:gosec // all have a fixed size
	text := "\x00"
	add := func(s string) uint64 {
		text += s + "\x00"
		return uint64(len(text)) - uint64(len(s)) - 1
	}
	entry := func(tag elf.DynTag, value uint64) elf.Dyn64 { return elf.Dyn64{Tag: int64(tag), Val: value} }
	im.Dynamic = [8]elf.Dyn64{
		entry(elf.DT_SONAME, add(soname)), entry(elf.DT_NEEDED, add(file)), entry(elf.DT_RPATH, add(filepath.Dir(file))),
		entry(elf.DT_STRTAB, size(im)), entry(elf.DT_SYMTAB, size(im)-size(im.Symbols)), entry(elf.DT_SYMENT, elf.Sym64Size),
	}
	im.Dynamic[6] = entry(elf.DT_STRSZ, uint64(len(text)))
	segment := func(kind elf.ProgType, at, size, align uint64) elf.Prog64 {
		return elf.Prog64{Type: uint32(kind), Flags: uint32(elf.PF_R | elf.PF_W), Off: at, Vaddr: at, Filesz: size, Memsz: size, Align: align} //nolint:gosec // a constant
	}
	im.Segments = [3]elf.Prog64{
		segment(elf.PT_LOAD, 0, size(im)+uint64(len(text)), page),
		segment(elf.PT_DYNAMIC, size(im.Header)+size(im.Segments), size(im.Dynamic), 8),
		segment(elf.PT_GNU_STACK, 0, 0, 16), // without it the stack would become executable
	}
	im.Header = elf.Header64{
		Ident: [elf.EI_NIDENT]byte{0x7f, 'E', 'L', 'F', byte(elf.ELFCLASS64), byte(elf.ELFDATA2LSB), byte(elf.EV_CURRENT)},
		Type:  uint16(elf.ET_DYN), Machine: arch.ELFMachine, Version: uint32(elf.EV_CURRENT),
		Ehsize: 64, Phoff: 64, Phentsize: 56, Phnum: uint16(len(im.Segments)),
	}
	data, _ := binary.Append(nil, binary.LittleEndian, im) // it has a fixed size
	return append(data, text...)
}

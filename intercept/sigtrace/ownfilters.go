package sigtrace

import (
	"encoding/binary"

	"golang.org/x/net/bpf"
	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/arch"
)

// ownFilters are the seccomp filters that a thread may have installed or inherited. One that could not be read is nil.
type ownFilters []*bpf.VM

func compileFilter(program []unix.SockFilter) *bpf.VM {
	code := make([]bpf.Instruction, len(program))
	for i, f := range program {
		code[i] = bpf.RawInstruction{Op: f.Code, Jt: f.Jt, Jf: f.Jf, K: f.K}.Disassemble()
	}
	vm, _ := bpf.NewVM(code) // else it allows nothing
	return vm
}

// allow reports whether all filters let the call in regs pass. Any other call might kill the program.
func (filters ownFilters) allow(regs *kernel.Regs) bool {
	args := arch.Args(regs)
	var data []byte // struct seccomp_data; the VM loads its words in network order
	for _, word := range append([]uint64{arch.Audit<<32 | arch.Call(regs), arch.PC(regs)}, args[:]...) {
		data = binary.BigEndian.AppendUint64(data, word<<32|word>>32)
	}
	for _, vm := range filters {
		if vm == nil {
			return false
		}
		result, err := vm.Run(data)
		if action := result & unix.SECCOMP_RET_ACTION_FULL; err != nil || action != unix.SECCOMP_RET_ALLOW && action != unix.SECCOMP_RET_LOG {
			return false
		}
	}
	return true
}

package ptrace

import (
	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel"
)

// parkedMark identifies a parked thread, in two registers that pause(2) ignores.
const parkedMark = 0x6c616d7061726b21

func isParked(r *kernel.Regs) bool { return r.Rdi == parkedMark && r.Rsi == ^r.Rdi }

// parkedRegs returns the registers that park th. Precondition: readyForCall.
func (f *Frozen) parkedRegs(th *Thread) kernel.Regs {
	r := callRegs(th, f.gadget)
	r.Rax, r.Rdi, r.Rsi = unix.SYS_PAUSE, parkedMark, ^uint64(parkedMark)
	return r
}

package ptrace

import (
	"slices"

	"github.com/lampause/lampause/internal/kernel"
)

// stubEnd is the offset of rip in the stub at the stop.
const stubEnd = 0x42 + stopEnd

// loopCode executes r13 records at r12; stopCode follows it. With r14 = 1 it ends after the first
// call that failed. It touches no memory but the records, and no stack.
func loopCode() []byte {
	return []byte{
		0x4d, 0x85, 0xed, // 00 loop: test r13, r13
		0x74, 0x3d, // 03 jz end
		0x49, 0x8b, 0x04, 0x24, // 05 mov rax, [r12]
		0x49, 0x8b, 0x7c, 0x24, 0x08, // 09 mov rdi, [r12+8]
		0x49, 0x8b, 0x74, 0x24, 0x10, // 0e mov rsi, [r12+16]
		0x49, 0x8b, 0x54, 0x24, 0x18, // 13 mov rdx, [r12+24]
		0x4d, 0x8b, 0x54, 0x24, 0x20, // 18 mov r10, [r12+32]
		0x4d, 0x8b, 0x44, 0x24, 0x28, // 1d mov r8, [r12+40]
		0x4d, 0x8b, 0x4c, 0x24, 0x30, // 22 mov r9, [r12+48]
		0x0f, 0x05, // 27 syscall
		0x49, 0x89, 0x44, 0x24, 0x38, // 29 mov [r12+56], rax
		0x49, 0x83, 0xc4, 0x40, // 2e add r12, 64
		0x49, 0xff, 0xcd, // 32 dec r13
		0x4d, 0x85, 0xf6, // 35 test r14, r14
		0x74, 0xc6, // 38 jz loop
		0x48, 0x3d, 0x01, 0xf0, 0xff, 0xff, // 3a cmp rax, -4095
		0x72, 0xbe, // 40 jb loop; 42 end
	}
}

// loopRegs prepares the registers of th for the loopCode at an offset in the stub, over n records.
// With strict it ends after the first call that failed.
func (f *Frozen) loopRegs(th *Thread, entry, n uint64, strict bool) kernel.Regs {
	r := callRegs(th, f.stub+entry)
	r.R12, r.R13, r.R14 = f.stub+stubCalls, n, 0
	r.Rsp = f.stub + stubCalls // not on an alternate signal stack, which could not be changed then
	if strict {
		r.R14 = 1
	}
	return r
}

// recordsLeft returns how many records loopCode did not reach.
func recordsLeft(r *kernel.Regs) uint64 { return r.R13 }

// stopEnd is the offset of rip in stopCode when the thread has stopped.
const stopEnd = 0x18

// stopCode saves rax in rbx, and makes the thread send itself SIGTRAP.
func stopCode() []byte {
	return []byte{
		0x48, 0x89, 0xc3, // 00 mov rbx, rax
		0xb8, 0xba, 0, 0, 0, // 03 mov eax, 186 (gettid)
		0x0f, 0x05, // 08 syscall
		0x89, 0xc7, // 0a mov edi, eax
		0xbe, 0x05, 0, 0, 0, // 0c mov esi, 5 (SIGTRAP)
		0xb8, 0xc8, 0, 0, 0, // 11 mov eax, 200 (tkill)
		0x0f, 0x05, // 16 syscall
		0xcc, // 18 int3, in case the call was refused
	}
}

// stoppedAt reports whether a thread is at end, the stopEnd of a stopCode, or after its int3.
func stoppedAt(r *kernel.Regs, end uint64) bool { return r.Rip == end || r.Rip == end+1 }

// Layout of the code that forks, within the stub's page: the loop of the stub
// at forkEntry, then clone, and for the child, should it ever run, exit_group.
const (
	forkEntry = 0x80
	forkChild = forkEntry + 0x51           // where the child begins, with rax 0
	forkEnd   = forkEntry + 0x5c + stopEnd // rip at which the parent stops
)

// forkCode executes records as loopCode does, then calls clone with the flags in rbp, and
// stops. A child that returns from the call exits: it is stopped before its first instruction, and
// runs only if its tracer is gone.
func forkCode() []byte {
	return slices.Concat(loopCode(), []byte{
		0xb8, 0x38, 0x00, 0x00, 0x00, // 42 mov eax, 56 (clone)
		0x48, 0x89, 0xef, // 47 mov rdi, rbp
		0xbe, 0x00, 0x00, 0x00, 0x00, // 4a mov esi, 0 (no new stack)
		0x0f, 0x05, // 4f syscall
		0x48, 0x85, 0xc0, // 51 test rax, rax
		0x75, 0x06, // 54 jnz end
		0xb0, 0xe7, // 56 mov al, 231 (exit_group; rax was 0)
		0x31, 0xff, // 58 xor edi, edi
		0x0f, 0x05, // 5a syscall, which does not return
	}, stopCode()) // 5c end
}

// setForkFlags gives forkCode the flags of clone.
func setForkFlags(r *kernel.Regs, flags uint64) { r.Rbp = flags }

// cloneArgs returns the arguments of clone(2), whose order depends on the CPU.
func cloneArgs(a *CloneArgs) []uint64 {
	return []uint64{a.Flags | uint64(a.ExitSignal), 0, a.ParentTID, a.ChildTID, a.TLS} //nolint:gosec // a signal
}

// forkResult returns the result of clone when forkCode has stopped.
func forkResult(r *kernel.Regs) int64 { return int64(r.Rbx) }

// callRegs prepares the registers of th for a system call of ours.
func callRegs(th *Thread, rip uint64) kernel.Regs {
	r := th.Regs
	r.Orig_rax = ^uint64(0) // no restart of an interrupted call
	r.Rip = rip
	r.Eflags &^= 1<<8 | 1<<10 // no single steps, no backward strings
	return r
}

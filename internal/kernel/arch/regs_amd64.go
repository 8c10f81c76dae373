package arch

import "golang.org/x/sys/unix"

// Regs is struct user_regs_struct.
type Regs = unix.PtraceRegs

// NoCall is the Call of a thread that is in no system call, or in one that must not be restarted.
const NoCall = ^uint64(0)

// Native reports whether the thread runs 64-bit code, by its code segment selector.
func Native(r *Regs) bool { return r.Cs == 0x33 }

// PC returns the program counter.
func PC(r *Regs) uint64 { return r.Rip }

// SetPC sets the program counter.
func SetPC(r *Regs, pc uint64) { r.Rip = pc }

// SP returns the stack pointer.
func SP(r *Regs) uint64 { return r.Rsp }

// SetSP sets the stack pointer.
func SetSP(r *Regs, sp uint64) { r.Rsp = sp }

// InCall reports whether the thread has stopped in a system call, or on its way out of one.
func InCall(r *Regs) bool { return int64(r.Orig_rax) >= 0 }

// Call returns the number of that system call.
func Call(r *Regs) uint64 { return r.Orig_rax }

// SetCall replaces that number.
func SetCall(r *Regs, nr uint64) { r.Orig_rax = nr }

// Result returns the result of the system call; an errno is negated.
func Result(r *Regs) uint64 { return r.Rax }

// SetResult replaces that result.
func SetResult(r *Regs, v uint64) { r.Rax = v }

// Args returns the arguments of the system call.
func Args(r *Regs) [6]uint64 { return [6]uint64{r.Rdi, r.Rsi, r.Rdx, r.R10, r.R8, r.R9} }

// SetArg sets argument i, counted from 0.
func SetArg(r *Regs, i int, v uint64) {
	*[6]*uint64{&r.Rdi, &r.Rsi, &r.Rdx, &r.R10, &r.R8, &r.R9}[i] = v
}

// NextCall returns the system call that a thread makes if its next instruction is SyscallInsn.
func NextCall(r *Regs) uint64 { return r.Rax }

// SetNextCall sets that call and its first arguments.
func SetNextCall(r *Regs, nr uint64, args ...uint64) {
	r.Rax = nr
	for i, v := range args {
		SetArg(r, i, v)
	}
}

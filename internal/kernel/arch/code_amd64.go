package arch

import "encoding/binary"

// SyscallInsn is the instruction that makes a system call, and SyscallLen its length.
const (
	SyscallInsn = "\x0f\x05"
	SyscallLen  = 2
)

// IdleCode returns code that waits for signals for ever.
func IdleCode() []byte {
	return []byte{
		0xb8, 34, 0, 0, 0, // mov eax, SYS_pause
		0x0f, 0x05, // syscall
		0xeb, 0xf7, // jmp to the start
	}
}

// JumpCode returns code that jumps to addr, and leaves the arguments of a function alone.
func JumpCode(addr uint64) []byte {
	return binary.LittleEndian.AppendUint64([]byte{0xff, 0x25, 0, 0, 0, 0}, addr) // jmp [rip]; address
}

// NoSysCode returns the code of a function that returns -ENOSYS.
func NoSysCode() []byte {
	return []byte{0x48, 0xc7, 0xc0, 0xda, 0xff, 0xff, 0xff, 0xc3} // mov rax, -ENOSYS; ret
}

#include "go_asm.h"
#include "textflag.h"

#define SYS_clone 56
#define SYS_exit 60
#define SYS_rt_sigtimedwait 128

DATA awaited<>+0(SB)/8, $(1<<(const_SleeperEnd-1))
GLOBL awaited<>(SB), RODATA, $8

// func CloneSleeper(flags uintptr) int
TEXT ·CloneSleeper(SB), NOSPLIT|NOFRAME, $0-16
	MOVQ flags+0(FP), DI
	XORL SI, SI             // no stack; later, no siginfo
	XORL DX, DX             // later, no timeout
	MOVL $SYS_clone, AX
	SYSCALL
	TESTQ AX, AX
	JEQ sleep
	MOVQ AX, ret+8(FP)
	RET

sleep:
	LEAQ awaited<>(SB), DI
	MOVL $8, R10            // bytes of the set
	MOVL $SYS_rt_sigtimedwait, AX
	SYSCALL
	TESTQ AX, AX
	JLT sleep               // the process was stopped and continued
	XORL DI, DI
	MOVL $SYS_exit, AX
	SYSCALL
	INT $3

package ptrace

import (
	"math"
	"os"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/test/progtest"
)

// FuzzInterruptedCall: the timeout and the remainder of a call stay within the kernel's limits, although
// another thread can put anything into the memory that its arguments point to.
func FuzzInterruptedCall(f *testing.F) {
	const at, huge = progtest.Address, math.MaxUint64
	for _, nr := range []uint16{unix.SYS_WRITE, unix.SYS_WRITEV, unix.SYS_SENDMSG, unix.SYS_SENDMMSG, unix.SYS_PPOLL, unix.SYS_NANOSLEEP} {
		f.Add(nr, uint64(1), progtest.Words(at+48, at+48, 3, 0, 0, 0, at, huge, at+48, 3, huge, huge))
		f.Add(nr, uint64(1<<62), progtest.Words(huge, at+48, at+48, 0, 0, 0, 1<<33, 5, at, huge))
		f.Add(nr, uint64(7), progtest.Words(at+4090, huge, huge))
	}
	f.Fuzz(func(t *testing.T, nr uint16, done uint64, input []byte) {
		self, a := &Frozen{PID: os.Getpid()}, progtest.Arguments(t, input)
		regs := kernel.Regs{Orig_rax: uint64(nr), Rax: done, Rdi: a[0], Rsi: a[1], Rdx: a[2], R10: a[3], R8: a[4], R9: a[5]}
		if rest, _ := self.remainderOf(&regs); rest.first.Len > maxTransfer || rest.more >= maxIovecs {
			t.Errorf("remainder %+v", rest)
		}
		if l, ok := limitOf(uint64(nr), a); ok {
			if d, waits := self.span(l, a); waits && d <= 0 {
				t.Errorf("waits for %v", d)
			}
		}
	})
}

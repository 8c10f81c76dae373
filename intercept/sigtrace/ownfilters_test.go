package sigtrace

import (
	"testing"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/arch"
)

func TestOwnFilterForbidsCall(t *testing.T) {
	const load, equals = unix.BPF_LD | unix.BPF_W | unix.BPF_ABS, unix.BPF_JMP | unix.BPF_JEQ
	noUnixSockets := compileFilter([]unix.SockFilter{
		{Code: load, K: 4},
		{Code: equals, K: arch.Audit, Jf: 4},
		{Code: load},
		{Code: equals, K: unix.SYS_SOCKET, Jf: 3},
		{Code: load, K: 16},
		{Code: equals, K: unix.AF_UNIX, Jf: 1},
		{Code: unix.BPF_RET, K: unix.SECCOMP_RET_KILL_PROCESS},
		{Code: unix.BPF_RET, K: unix.SECCOMP_RET_ALLOW},
	})
	for family, want := range map[uint64]bool{unix.AF_UNIX: false, unix.AF_INET: true} {
		var regs kernel.Regs
		arch.SetCall(&regs, unix.SYS_SOCKET)
		arch.SetArg(&regs, 0, family)
		if got := (ownFilters{noUnixSockets}).allow(&regs); got != want {
			t.Errorf("family %d: %v", family, got)
		}
		if (ownFilters{noUnixSockets, compileFilter(nil)}).allow(&regs) {
			t.Error("an unread filter allows a call")
		}
	}
}

package intercept

import (
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel/arch"
)

// Offsets in struct seccomp_data, linux/seccomp.h; of an argument, that of its lower half.
const (
	dataNR   = 0
	dataArch = 4
	dataArgs = 16
)

func (t Test) offset() int {
	return dataArgs + 8*t.arg
}

// filter announces the calls by an action of seccomp(2). What it allows by the number alone costs nothing: the kernel
// finds that out once (kernel/seccomp.c, seccomp_cache_prepare).
func filter(all []Rule, action uint32) []unix.SockFilter {
	load := func(at int) unix.SockFilter {
		return unix.SockFilter{Code: unix.BPF_LD | unix.BPF_W | unix.BPF_ABS, K: uint32(at)} //nolint:gosec // an offset
	}
	// unless skips some instructions when a test does not hold.
	unless := func(t Test, skip int) unix.SockFilter {
		jump := unix.SockFilter{Code: unix.BPF_JMP | t.op | unix.BPF_K, K: t.k, Jf: uint8(skip)} //nolint:gosec // a rule is short
		if !t.want {
			jump.Jt, jump.Jf = jump.Jf, 0
		}
		return jump
	}
	announce := unix.SockFilter{Code: unix.BPF_RET | unix.BPF_K, K: action}
	allow := unix.SockFilter{Code: unix.BPF_RET | unix.BPF_K, K: unix.SECCOMP_RET_ALLOW}

	// 32-bit programs use different call numbers.
	out := []unix.SockFilter{load(dataArch), unless(Test{op: unix.BPF_JEQ, k: arch.Audit}, 1), allow, load(dataNR)}
	for i, r := range all {
		body := []unix.SockFilter{announce}
		for _, t := range slices.Backward(r.tests) {
			body = append([]unix.SockFilter{load(t.offset()), unless(t, len(body))}, body...)
		}
		if slices.ContainsFunc(all[i+1:], func(o Rule) bool { return o.nr == r.nr }) {
			body = append(body, load(dataNR))
		} else {
			body = append(body, allow)
		}
		out = append(append(out, unless(Test{op: unix.BPF_JEQ, k: r.nr, want: true}, len(body))), body...)
	}
	return append(out, allow)
}

package ptrace

import (
	"context"
	"math"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/arch"
)

// limit says where a system call has its timeout, counted from the start of the call. Calls that
// wait until an absolute time have no limit: they can be repeated unchanged.
type limit struct {
	arg    int           // index of the argument
	unit   time.Duration // of the argument; 0: it is the address of seconds and a fraction
	frac   time.Duration // unit of that fraction
	option int           // SO_RCVTIMEO or SO_SNDTIMEO of the socket in the first argument
}

// limitOf returns the limit of system call nr; false when it has none.
//
// pselect6, ppoll and select write the remaining time to memory when they are interrupted. They
// get here only when that write failed.
func limitOf(nr uint64, args [6]uint64) (limit, bool) {
	const spec, val = time.Nanosecond, time.Microsecond
	switch nr {
	case arch.SysEpollWait, unix.SYS_EPOLL_PWAIT:
		return limit{arg: 3, unit: time.Millisecond}, true
	case arch.SysPoll:
		return limit{arg: 2, unit: time.Millisecond}, true
	case unix.SYS_NANOSLEEP:
		return limit{arg: 0, frac: spec}, true
	case unix.SYS_CLOCK_NANOSLEEP:
		return limit{arg: 2, frac: spec}, args[1]&unix.TIMER_ABSTIME == 0 && isWallClock(args[0])
	case unix.SYS_FUTEX:
		const flags, wait = 128 | 256, 0 // FUTEX_PRIVATE_FLAG, FUTEX_CLOCK_REALTIME; FUTEX_WAIT
		return limit{arg: 3, frac: spec}, args[1]&^flags == wait
	case unix.SYS_EPOLL_PWAIT2, unix.SYS_SEMTIMEDOP:
		return limit{arg: 3, frac: spec}, true
	case unix.SYS_RT_SIGTIMEDWAIT, unix.SYS_PPOLL:
		return limit{arg: 2, frac: spec}, true
	case unix.SYS_IO_GETEVENTS, unix.SYS_IO_PGETEVENTS, unix.SYS_PSELECT6:
		return limit{arg: 4, frac: spec}, true
	case arch.SysSelect:
		return limit{arg: 4, frac: val}, true
	case unix.SYS_READ, unix.SYS_READV, unix.SYS_PREADV2, unix.SYS_RECVFROM, unix.SYS_RECVMSG, unix.SYS_RECVMMSG,
		unix.SYS_ACCEPT, unix.SYS_ACCEPT4:
		return limit{option: unix.SO_RCVTIMEO}, true
	case unix.SYS_WRITE, unix.SYS_WRITEV, unix.SYS_PWRITEV2, unix.SYS_SENDTO, unix.SYS_SENDMSG, unix.SYS_SENDMMSG, unix.SYS_SENDFILE,
		unix.SYS_CONNECT:
		return limit{option: unix.SO_SNDTIMEO}, true
	}
	return limit{}, false
}

// isWallClock reports whether a clock also advances while no thread computes.
func isWallClock(clock uint64) bool {
	switch clock {
	case unix.CLOCK_REALTIME, unix.CLOCK_MONOTONIC, unix.CLOCK_BOOTTIME, unix.CLOCK_TAI:
		return true
	}
	return false
}

// span returns how long a call with these arguments waits; false when it waits
// for ever or not at all, or when that cannot be found out.
func (f *Frozen) span(l limit, args [6]uint64) (time.Duration, bool) {
	if l.option != 0 {
		return f.socketSpan(int(int32(args[0])), l.option)
	}
	v := args[l.arg]
	if l.unit != 0 {
		n := int32(v)
		return time.Duration(n) * l.unit, n > 0
	}
	if v == 0 {
		return 0, false
	}
	var b [16]byte
	if err := f.ReadMem(v, b[:]); err != nil {
		return 0, false // the call fails with EFAULT
	}
	return spanOf(le64(b[:]), le64(b[8:]), l.frac)
}

// spanOf adds seconds and fractions of a second.
func spanOf(sec, frac uint64, unit time.Duration) (time.Duration, bool) {
	if sec > math.MaxInt64/uint64(time.Second)-1 || frac >= uint64(time.Second/unit) {
		return 0, false // 292 years, or not valid
	}
	d := time.Duration(sec)*time.Second + time.Duration(frac)*unit
	return d, d > 0
}

// asksThread reports whether only an injected call can read the limit: see readSocketLimit.
func (l limit) asksThread() bool { return l.option != 0 && !kernel.Pidfd.Available() }

// readSocketLimit completes what endOf has left open, once calls can be injected. If that fails, the timeout starts again.
func readSocketLimit(ctx context.Context, f *Frozen, th *Thread) {
	if th.since == 0 || filtered(f, th) {
		return
	}
	since, args := th.since, arch.Args(&th.Regs)
	l, _ := limitOf(arch.Call(&th.Regs), args)
	const size = 16 // struct timeval
	b := f.Batch(th)
	at := b.Alloc(size)
	b.Call(unix.SYS_GETSOCKOPT, args[0], unix.SOL_SOCKET, uint64(l.option), at, b.Words(size)) //nolint:gosec // an option
	th.since = 0
	if raw, err := b.Query(ctx, at, size); err == nil {
		if span, ok := spanOf(le64(raw), le64(raw[8:]), time.Microsecond); ok {
			th.end = since + span
		}
	}
}

// socketSpan reads a timeout of socket fd of the process.
func (f *Frozen) socketSpan(fd, option int) (time.Duration, bool) {
	own, err := f.sys.DupFrom(f.PID, fd)
	if err != nil {
		return 0, false
	}
	defer func() { _ = unix.Close(own) }() // a duplicate
	tv, err := unix.GetsockoptTimeval(own, unix.SOL_SOCKET, option)
	if err != nil {
		return 0, false // not a socket
	}
	return spanOf(uint64(tv.Sec), uint64(tv.Usec), time.Microsecond)
}

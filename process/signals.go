package process

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/process/ptrace"
)

// actions compares the signal handlers.
func actions(have, want *image.Process) []change {
	var list []change
	for i, a := range want.Actions {
		sig := unix.Signal(i + 1)
		if sig == unix.SIGKILL || sig == unix.SIGSTOP || i < len(have.Actions) && have.Actions[i] == a {
			continue
		}
		list = append(list, ask(0, fmt.Sprintf("handler of signal %d", sig),
			unix.SYS_RT_SIGACTION, num(sig), words(a.Handler, a.Flags, a.Restorer, a.Mask), num(0), num(8)))
	}
	return list
}

// samePending reports whether the same signals are pending, in the same order.
func samePending(have, want *image.Process) bool {
	same := func(a, b [][]byte) bool { return slices.EqualFunc(a, b, bytes.Equal) }
	return same(have.Pending, want.Pending) && slices.EqualFunc(have.Threads, want.Threads, func(h, w image.Thread) bool {
		return h.TID == w.TID && same(h.Pending, w.Pending)
	})
}

// flushPending dequeues all pending signals if they differ from the wanted ones. All signals are
// blocked while calls are injected, so none is delivered. A second look may find additional ones,
// because timers are running by then.
func flushPending(have, want *image.Process) []change {
	if samePending(have, want) {
		return nil
	}
	var list []change
	for i := range have.Threads {
		list = append(list, change{
			tid: have.Threads[i].TID, what: "pending signals", moving: true,
			do: func(ctx context.Context, f *ptrace.Frozen, th *ptrace.Thread) error {
				f.DropSignal(th)
				return flush(ctx, f, th)
			},
		})
	}
	return list
}

// flush makes a thread dequeue its own signals and those of the process until none is left.
func flush(ctx context.Context, f *ptrace.Frozen, th *ptrace.Thread) error {
	b := f.Batch(th)
	all, now := b.Words(^uint64(0)), b.Words(0, 0)
	for {
		c := b.Call(unix.SYS_RT_SIGTIMEDWAIT, all, 0, now, 8)
		if err := b.RunAll(ctx); err != nil {
			return err
		}
		if c.Ret <= 0 {
			return nil
		}
	}
}

// queuePending queues the pending signals again, if flushPending dequeued them.
func queuePending(have, want *image.Process) []change {
	if samePending(have, want) {
		return nil
	}
	var list []change
	add := func(tid int, info []byte, there [][]byte, nr uint64, args ...arg) {
		sig := signo(info)
		if sig == 0 {
			return
		}
		c := ask(tid, fmt.Sprintf("pending signal %d", sig), nr, append(args, num(sig), data(info))...)
		c.moving = slices.ContainsFunc(there, func(b []byte) bool { return bytes.Equal(b, info) })
		list = append(list, c)
	}
	for _, info := range want.Pending {
		add(0, info, have.Pending, unix.SYS_RT_SIGQUEUEINFO, num(want.PID))
	}
	for i := range want.Threads {
		t := &want.Threads[i]
		var there [][]byte
		if k := slices.IndexFunc(have.Threads, func(h image.Thread) bool { return h.TID == t.TID }); k >= 0 {
			there = have.Threads[k].Pending
		}
		for _, info := range t.Pending {
			// Only the thread itself may claim that the kernel sent it a signal.
			add(t.TID, info, there, unix.SYS_RT_TGSIGQUEUEINFO, num(want.PID), num(t.TID))
		}
	}
	return list
}

// signo returns the number in a siginfo_t, 0 when it cannot be queued.
func signo(info []byte) unix.Signal {
	if len(info) != 128 {
		return 0
	}
	sig := unix.Signal(binary.LittleEndian.Uint32(info))
	if sig < 0 || sig == unix.SIGKILL || sig == unix.SIGSTOP {
		return 0
	}
	return sig
}

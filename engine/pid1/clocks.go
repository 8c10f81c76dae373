package pid1

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel/tasktime"
)

// Clocks are readings of CLOCK_MONOTONIC and CLOCK_BOOTTIME, in ns.
type Clocks struct {
	MonotonicNS int64 `json:"monotonic_ns"`
	BoottimeNS  int64 `json:"boottime_ns"`
}

// SetClocks makes both clocks continue from the readings in to, in every process that is started
// from now on. If the kernel does not permit that, processes get the machine's clocks, and note
// reports it if time thereby steps back.
//
// Expected errors: those of Signal.
func (c *Client) SetClocks(ctx context.Context, to Clocks) (note string, err error) {
	from := now()
	err = c.setClocks(ctx, to, from)
	for _, no := range []unix.Errno{
		unix.ENOENT, unix.EINVAL, // a kernel without time namespaces
		unix.ENOSPC, // sysctl user.max_time_namespaces
		unix.EPERM,  // a container without CAP_SYS_TIME
	} {
		if !errors.Is(err, no) {
			continue
		}
		back := time.Duration(max(to.MonotonicNS-from.MonotonicNS, to.BoottimeNS-from.BoottimeNS))
		if back <= 0 {
			return "", nil
		}
		return fmt.Sprintf("the clocks that count from the start of the machine go back by %v, and waits until a point in time last longer (%v)", back.Round(time.Second), err), nil
	}
	return "", err
}

func (c *Client) setClocks(ctx context.Context, to, from Clocks) error {
	// Our offsets equal those of init, which can no longer read its own once it has a namespace for
	// its children.
	own, err := os.ReadFile("/proc/self/timens_offsets")
	if err != nil {
		return fmt.Errorf("time namespace: %w", err)
	}
	text, err := offsets(string(own), to, from)
	if err != nil {
		return fmt.Errorf("time namespace: %w", err)
	}
	_, err = c.call(ctx, request{Op: opClocks, Offsets: text})
	return err
}

// enterClocks gives this thread's later children a time namespace. Once one has entered it, it
// cannot be changed; the thread itself stays outside.
//
// Expected errors: EINVAL from a kernel without time namespaces.
// Source: time_namespaces(7).
func enterClocks(offsets string) error {
	err := unix.Unshare(unix.CLONE_NEWTIME)
	if err == nil { // /proc/self is the first thread
		err = os.WriteFile("/proc/"+strconv.Itoa(unix.Gettid())+"/timens_offsets", []byte(offsets), 0)
	}
	if err != nil {
		return fmt.Errorf("time namespace: %w", err)
	}
	return nil
}

// hasClocksForChildren reports whether this thread has called enterClocks.
func hasClocksForChildren() bool {
	own, err1 := os.Readlink("/proc/thread-self/ns/time")
	theirs, err2 := os.Readlink("/proc/thread-self/ns/time_for_children")
	return err1 == nil && err2 == nil && own != theirs
}

func now() Clocks {
	var m, b unix.Timespec
	_ = unix.ClockGettime(unix.CLOCK_MONOTONIC, &m) // they always exist
	_ = unix.ClockGettime(unix.CLOCK_BOOTTIME, &b)
	return Clocks{m.Nano(), b.Nano()}
}

// offsets returns what own, the contents of timens_offsets, must become so that clocks that read
// now will read to instead. Offsets are relative to the machine's own clocks, even in a nested
// namespace.
//
// Expected errors: one that quotes the line that is not understood.
func offsets(own string, to, now Clocks) (string, error) {
	const tick = int64(tasktime.Tick) // start times are shifted by whole ticks, so that they can be computed from outside
	var out strings.Builder
	for line := range strings.Lines(own) {
		var name string
		var sec, ns int64
		if _, err := fmt.Sscan(line, &name, &sec, &ns); err != nil {
			return "", fmt.Errorf("offset %q: %w", line, err)
		}
		ns += sec * int64(time.Second)
		switch name {
		case "monotonic":
			ns += to.MonotonicNS - now.MonotonicNS
		case "boottime":
			ahead := to.BoottimeNS - now.BoottimeNS
			ns += ahead + (tick-ahead%tick)%tick
		default:
			return "", fmt.Errorf("offset %q: unknown clock", line)
		}
		sec, ns = ns/int64(time.Second), ns%int64(time.Second)
		if ns < 0 {
			sec, ns = sec-1, ns+int64(time.Second)
		}
		fmt.Fprintf(&out, "%s %d %d\n", name, sec, ns)
	}
	return out.String(), nil
}

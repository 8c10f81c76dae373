package process

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/process/ptrace"
)

// readTimers lists the POSIX timers of pid, without their times.
func readTimers(pid int) ([]image.PosixTimer, error) {
	b, err := os.ReadFile("/proc/" + strconv.Itoa(pid) + "/timers")
	if errors.Is(err, os.ErrNotExist) {
		return nil, nil // a kernel without CONFIG_CHECKPOINT_RESTORE
	}
	if err != nil {
		return nil, fmt.Errorf("timers: %w", err)
	}
	return parseTimers(string(b))
}

// parseTimers parses /proc/PID/timers: blocks of
//
//	ID: 0
//	signal: 14/0000000000000000
//	notify: signal/pid.1234
//	ClockID: 1
//
// Expected errors: one that quotes the line that is not understood.
func parseTimers(text string) ([]image.PosixTimer, error) {
	var out []image.PosixTimer
	for line := range strings.Lines(text) {
		key, value, ok := strings.Cut(strings.TrimSpace(line), ": ")
		if !ok {
			continue
		}
		if key == "ID" {
			id, err := strconv.Atoi(value)
			if err != nil {
				return nil, fmt.Errorf("timers: line %q: %w", line, err)
			}
			out = append(out, image.PosixTimer{ID: id})
			continue
		}
		if len(out) == 0 {
			return nil, fmt.Errorf("timers: line %q before any ID", line)
		}
		if err := setTimer(&out[len(out)-1], key, value); err != nil {
			return nil, fmt.Errorf("timers: line %q: %w", line, err)
		}
	}
	return out, nil
}

func setTimer(t *image.PosixTimer, key, value string) (err error) {
	switch key {
	case "signal":
		sig, data, ok := strings.Cut(value, "/")
		if !ok {
			return fmt.Errorf("no value")
		}
		if t.Signal, err = strconv.Atoi(sig); err != nil {
			return err
		}
		t.Value, err = strconv.ParseUint(strings.TrimPrefix(data, "0x"), 16, 64)
	case "notify":
		how, who, _ := strings.Cut(value, "/")
		if t.Notify = slices.Index([]string{"signal", "none", "thread"}, how); t.Notify < 0 { // in the order of SIGEV_*
			return fmt.Errorf("unknown notification")
		}
		if kind, id, ok := strings.Cut(who, "."); ok && kind == "tid" {
			t.Notify |= 4 // SIGEV_THREAD_ID
			t.TID, err = strconv.Atoi(id)
		}
	case "ClockID":
		t.Clock, err = strconv.Atoi(value)
	}
	return err
}

// threadClock is how the kernel reports CLOCK_THREAD_CPUTIME_ID.
const threadClock = -2

// checkTimers refuses a timer on the CPU clock of a thread that cannot be identified: a restart
// could only use the clock of the first thread. Profilers direct the signal to the thread itself,
// which identifies it.
//
// Expected errors: ptrace.ErrUnsupported.
func checkTimers(im *image.Process) error {
	for _, t := range im.PTimers {
		if t.Clock == threadClock && t.Notify&4 == 0 && len(im.Threads) > 1 {
			return fmt.Errorf("timer %d on the processor time of one thread (CLOCK_THREAD_CPUTIME_ID) that signals the whole process is not supported: %w", t.ID, ptrace.ErrUnsupported)
		}
	}
	return nil
}

// posixTimers recreates the missing timers of timer_create(2), deletes the extra ones, and arms
// the timers with their remaining time.
func posixTimers(have, want *image.Process) []change {
	var gone, list []change
	live, wanted := indexTimers(have), indexTimers(want)
	for _, t := range have.PTimers {
		if w, ok := wanted[t.ID]; !ok || !sameTimer(w, t) {
			gone = append(gone, ask(0, fmt.Sprintf("timer %d", t.ID), unix.SYS_TIMER_DELETE, num(t.ID)))
		}
	}
	sorted := slices.SortedFunc(slices.Values(want.PTimers), func(a, b image.PosixTimer) int { return a.ID - b.ID })
	for _, t := range sorted {
		what := fmt.Sprintf("timer %d", t.ID)
		now, exists := live[t.ID]
		if exists = exists && sameTimer(now, t); !exists {
			// A thread clock refers to the thread that creates the timer: linux/posix-timers.h.
			by := 0
			if t.Clock == threadClock && t.Notify&4 != 0 {
				by = t.TID
			}
			list = append(list, change{tid: by, what: what, do: func(ctx context.Context, f *ptrace.Frozen, th *ptrace.Thread) error {
				return createTimer(ctx, f.Batch(th), t)
			}})
		}
		armed := t.ValueNS != 0 || t.IntervalNS != 0
		if exists && !armed && now.ValueNS == 0 {
			continue
		}
		c := ask(0, what, unix.SYS_TIMER_SETTIME, num(t.ID), num(0), words(
			uint64(t.IntervalNS/1e9), uint64(t.IntervalNS%1e9), uint64(t.ValueNS/1e9), uint64(t.ValueNS%1e9)), num(0))
		c.moving = armed
		list = append(list, c)
	}
	return append(gone, list...)
}

func indexTimers(p *image.Process) map[int]image.PosixTimer {
	byID := make(map[int]image.PosixTimer, len(p.PTimers))
	for _, t := range p.PTimers {
		byID[t.ID] = t
	}
	return byID
}

// sameTimer reports whether a and b were created alike, with the same id.
func sameTimer(a, b image.PosixTimer) bool {
	return a.ID == b.ID && a.Clock == b.Clock && a.Notify == b.Notify && a.Signal == b.Signal &&
		a.Value == b.Value && (a.Notify&4 == 0 || a.TID == b.TID)
}

// createTimer makes a timer with a certain id.
//
// Source: PR_TIMER_CREATE_RESTORE_IDS, Linux 6.15. Older kernels count ids upwards per process, so
// creating and deleting timers reaches any id in a new process.
func createTimer(ctx context.Context, b *ptrace.Batch, t image.PosixTimer) error {
	const restoreIDs, idsAtOnce = 77, 1 << 14
	event := b.Words(t.Value, uint64(uint32(t.Signal))|uint64(uint32(t.Notify))<<32, uint64(uint32(t.TID)), 0, 0, 0, 0, 0)
	id := b.Bytes(binary.LittleEndian.AppendUint32(nil, uint32(t.ID)))
	chosen := kernel.TimerIDs.Available()
	if chosen {
		b.Call(unix.SYS_PRCTL, restoreIDs, 1)
	}
	create := b.Call(unix.SYS_TIMER_CREATE, uint64(t.Clock), event, id)
	b.Call(unix.SYS_PRCTL, restoreIDs, 0)
	if err := cmp.Or(b.RunAll(ctx), create.Err()); err != nil {
		return err
	}
	for last := -1; ; {
		raw, err := b.Read(id, 4)
		if err != nil {
			return err
		}
		got := binary.LittleEndian.Uint32(raw)
		if int(got) == t.ID {
			return nil
		}
		if chosen {
			return fmt.Errorf("%w: the kernel gave it the id %d", image.ErrMismatch, got)
		}
		if int(got) > t.ID || int(got) <= last { // the process has had that id before, or ids do not count upwards
			break
		}
		last = int(got)
		for i := range min(t.ID-last, idsAtOnce) {
			b.Call(unix.SYS_TIMER_DELETE, uint64(last+i))
			b.Call(unix.SYS_TIMER_CREATE, uint64(t.Clock), event, id)
		}
		if err := b.Run(ctx); err != nil {
			return err
		}
	}
	return fmt.Errorf("%w: its id is out of reach on this kernel", image.ErrMismatch)
}

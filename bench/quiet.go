package bench

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/lamd/boot/local"
)

// quietCalls is the target of the part "quiet".
const quietCalls = 10.0

// quiet counts the system calls that one more end of an idle connection adds to a checkpoint, in all processes of all nodes.
func (p networkPart) quiet(ctx context.Context, _ int) error {
	const title = "system calls for a quiet end in "
	const pairs, few, many = 4, 25, 825 // as in connects
	s, moments := p.s, []string{"the first checkpoint", "the second", "the first after a restart"}
	if _, err := countCalls([]int{os.Getpid()}, func() error { return nil }); err != nil {
		s.add(title+"a checkpoint", "", Sample{}, "skipped: counting needs root and a mounted tracefs: "+oneLine(err))
		return nil
	}
	if err := Build(ctx, s.dir, sockets); err != nil {
		return err
	}
	counted := func(count int, f findings) turn {
		words := []string{s.path(sockets), strconv.Itoa(count)}
		return s.ticking(load{}, 2*pairs, pairs, words, func(ctx context.Context, j *churning) error {
			for i, moment := range moments {
				if i == len(moments)-1 {
					_, err := j.restarted(ctx)
					if err = errors.Join(err, pause(ctx, 2*time.Second)); err != nil { // the pods drop the guards that they do not need
						return err
					}
				}
				n, err := callsOfCheckpoint(ctx, j)
				if err == nil {
					err = j.settle(ctx)
				}
				if err != nil {
					return err
				}
				f.add(moment, float64(n))
			}
			return nil
		})
	}
	low, high := findings{}, findings{}
	if err := s.inTurns(ctx, counted(few, low), counted(many, high)); err != nil {
		return err
	}
	for _, moment := range moments {
		var slope Sample
		for i, n := range high[moment].Values {
			slope.Add((n - low[moment].Values[i]) / (2 * pairs * (many - few)))
		}
		s.judge(title+moment, "", slope, quietCalls, fmt.Sprintf("<= %g", quietCalls), "until the commit; without those that wait or schedule threads")
	}
	return nil
}

func callsOfCheckpoint(ctx context.Context, j *churning) (uint64, error) {
	held, err := local.Find(ctx, j.dirs())
	if err != nil {
		return 0, err
	}
	var threads []int
	for _, n := range held.Nodes {
		pids, _ := procfs.Tree(n.InitPID) // else the checkpoint fails
		for _, pid := range pids {
			more, _ := procfs.Tasks(pid) // it has ended
			threads = append(threads, more...)
		}
	}
	return countCalls(threads, func() error {
		_, err := j.committed(ctx)
		return err
	})
}

// countCalls counts the system calls that some threads, and those that they start, make during work. It leaves out the
// calls whose number depends on the machine's load. Source: perf_event_open(2).
func countCalls(threads []int, work func() error) (sum uint64, _ error) {
	var tests []string
	for _, nr := range []int{
		unix.SYS_FUTEX, unix.SYS_NANOSLEEP, unix.SYS_CLOCK_NANOSLEEP, unix.SYS_SCHED_YIELD, unix.SYS_EPOLL_PWAIT, unix.SYS_WAIT4,
		unix.SYS_TGKILL, unix.SYS_RT_SIGRETURN, // by which Go preempts
	} {
		tests = append(tests, fmt.Sprint("id != ", nr))
	}
	event := unix.PerfEventAttr{Type: unix.PERF_TYPE_TRACEPOINT, Bits: unix.PerfBitInherit}
	id, err := os.ReadFile("/sys/kernel/tracing/events/raw_syscalls/sys_enter/id")
	if err == nil {
		_, err = fmt.Sscan(string(id), &event.Config)
	}
	if err != nil {
		return 0, err
	}
	var counters []int
	for _, tid := range threads {
		fd, err := unix.PerfEventOpen(&event, tid, -1, -1, unix.PERF_FLAG_FD_CLOEXEC)
		if errors.Is(err, unix.ESRCH) {
			continue
		}
		if err == nil {
			defer unix.Close(fd)
			counters, err = append(counters, fd), unix.IoctlSetString(fd, unix.PERF_EVENT_IOC_SET_FILTER, strings.Join(tests, " && "))
		}
		if err != nil {
			return 0, fmt.Errorf("count system calls: %w", err)
		}
	}
	err = work()
	for _, fd := range counters {
		var value [8]byte
		_, unread := unix.Read(fd, value[:])
		sum, err = sum+binary.NativeEndian.Uint64(value[:]), errors.Join(err, unread)
	}
	return sum, err
}

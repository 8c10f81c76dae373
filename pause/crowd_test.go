package pause

import (
	"context"
	"errors"
	"strconv"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/pause/internal/timing"
)

// crowds says how many of each kind a program may well have (testdata/c/crowd.c).
func crowds() map[string]int { return map[string]int{"files": 5000, "threads": 2000, "children": 500} }

// startCrowd starts a program with n of a kind.
func startCrowd(t testing.TB, kind string, n int) *program {
	t.Helper()
	var files unix.Rlimit
	if err := unix.Getrlimit(unix.RLIMIT_NOFILE, &files); err != nil || files.Max < uint64(3*n) {
		t.Skipf("%d open files are allowed: %v", files.Max, err)
	}
	return start(t, build(t, "crowd"), kind, strconv.Itoa(n))
}

// Four times as many cost a checkpoint and a rollback about four times as many calls of the
// kernel, not sixteen times. Descriptors are sorted, which takes a little more.
func TestCrowdsCostLinearly(t *testing.T) {
	for kind, most := range crowds() {
		t.Run(kind, func(t *testing.T) {
			cost := func(n int) int64 {
				var calls atomic.Int64
				pod, dir := newPod(t, kernel.New(func(op string, _ int) unix.Errno {
					if op != "wait4" && op != "waitid" { // how often one waits is up to the machine
						calls.Add(1)
					}
					return 0
				}), startCrowd(t, kind, n))
				checkpoint(t, pod, dir, 1)
				rollBack(t, pod, 1, 1)
				return calls.Load()
			}
			if few, more := cost(most/100), cost(most/25); more <= few || more > 6*few {
				t.Errorf("%d calls for %d, %d for %d", few, most/100, more, most/25)
			}
		})
	}
}

// The stall grows with every time that a thread is stopped, and with every batch of calls that
// it is made to run. Who needs more of them says so here, and measures.
func TestStallHasFewStops(t *testing.T) {
	const perProcess, perThread = 6, 4 // three of the four only where Landlock has to be ruled out by a fork
	for _, backing := range []Backing{BackingCopy, BackingFork} {
		count := func(n int) (stops, batches int64) {
			var interrupts, runs atomic.Int64
			pod, dir := newPodBacked(t, kernel.New(func(op string, _ int) unix.Errno {
				switch op {
				case "ptrace interrupt":
					interrupts.Add(1)
				case "ptrace cont":
					runs.Add(1)
				}
				return 0
			}), backing, startCrowd(t, "threads", n))
			checkpoint(t, pod, dir, 1) // the first one also begins to track writes
			interrupts.Store(0)
			runs.Store(0)
			checkpoint(t, pod, dir, 2)
			return interrupts.Load(), runs.Load()
		}
		for _, n := range []int{1, 9} {
			threads := int64(n + 1)
			if stops, batches := count(n); stops != threads || batches < threads || batches > perProcess+perThread*threads {
				t.Errorf("%s, %d threads: %d stops, %d batches", backing, threads, stops, batches)
			}
		}
	}
}

// A checkpoint whose time is over in the middle of a crowd ends there, and the next one works.
func TestCrowdsKeepDeadlines(t *testing.T) {
	for kind, most := range crowds() {
		t.Run(kind, func(t *testing.T) {
			ctx, over := context.WithCancel(testCtx(t))
			defer over()
			var calls atomic.Int64
			n := most / 25
			p := startCrowd(t, kind, n)
			pod, dir := newPod(t, kernel.New(func(string, int) unix.Errno {
				if calls.Add(1) == int64(n) {
					over()
				}
				return 0
			}), p)
			calls.Store(0)
			if _, err := capture(ctx, pod, 1); !errors.Is(err, context.Canceled) {
				t.Fatalf("after its time: %v", err)
			}
			if err := pod.Abandon(testCtx(t), 1); err != nil {
				t.Fatal(err)
			}
			runsFree(t, p.pid(), kind)
			checkpoint(t, pod, dir, 2)
		})
	}
}

// BenchmarkCrowds tells the processor time of a checkpoint and of a rollback of a whole crowd,
// and "of-linear": that of both in parts of four times what a quarter of it takes.
func BenchmarkCrowds(b *testing.B) {
	for kind, most := range crowds() {
		b.Run(kind, func(b *testing.B) {
			cost := func(n int) (taking, back time.Duration) {
				pod, dir := newPod(b, nil, startCrowd(b, kind, n))
				began := processorTime(b)
				checkpoint(b, pod, dir, 1)
				taking = processorTime(b) - began
				rollBack(b, pod, 1, 1)
				return taking, processorTime(b) - began - taking
			}
			s := samples{}
			for b.Loop() {
				fewTaking, fewBack := cost(most / 4)
				taking, back := cost(most)
				s.add("checkpoint-cpu-ms", timing.MS(taking))
				s.add("rollback-cpu-ms", timing.MS(back))
				s.add("of-linear", timing.MS(taking+back)/(4*timing.MS(fewTaking+fewBack)))
			}
			s.report(b)
		})
	}
}

// processorTime returns what this process has used so far.
func processorTime(b *testing.B) time.Duration {
	b.Helper()
	var t unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_PROCESS_CPUTIME_ID, &t); err != nil {
		b.Fatal(err)
	}
	return time.Duration(t.Nano())
}

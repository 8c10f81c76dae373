package tree

import (
	"fmt"
	"sync/atomic"

	"github.com/lampause/lampause/internal/kernel/limits"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/process/ptrace"
)

// maxTracers leaves room below the 10,000 threads at which the Go runtime ends the process.
const maxTracers = 9000

// capacity counts the processes of a checkpoint. Each takes a thread of ours, and about three descriptors: for its
// memory, its write tracking and its loan from init. The nil capacity admits any number.
type capacity struct {
	most   uint64
	advice string
	taken  atomic.Uint64
}

// readCapacity returns the capacity under our resource limits. tracers is how many exist already.
func readCapacity(tracers int) *capacity {
	const each = 3
	c := &capacity{most: maxTracers, advice: "spread them over more nodes"}
	var l unix.Rlimit
	if unix.Getrlimit(unix.RLIMIT_NOFILE, &l) == nil && l.Max/each < c.most {
		c.most, c.advice = l.Max/each, fmt.Sprintf("raise ulimit -Hn from %d to %d or more for each", l.Max, each+1)
	}
	// The rest is for the threads that the runtime starts while others are in system calls.
	free, limit := limits.CountFreeThreads(2 * maxTracers)
	if most := uint64(int64(tracers) + max(0, free/2-4, free-int64(ptrace.Concurrency()))); most < c.most {
		c.most, c.advice = most, fmt.Sprintf("it takes a thread for each, so raise %s", limit)
	}
	return c
}

// exceeded reports whether admit has refused a process.
func (c *capacity) exceeded() bool { return c != nil && c.taken.Load() > c.most }

// admit counts one more process.
//
// Expected errors: *Refusal.
func (c *capacity) admit() error {
	if c == nil || c.taken.Add(1) <= c.most {
		return nil
	}
	return &Refusal{Obstacles: []string{fmt.Sprintf("the job has more than %d processes on this node, too many for a checkpoint: %s", c.most, c.advice)}}
}

// countLive counts the processes that have not ended, whose tracers the next checkpoint uses again.
func countLive(procs map[int]*Process) (n int) {
	for pid := range procs {
		if unix.Kill(pid, 0) == nil {
			n++
		}
	}
	return n
}

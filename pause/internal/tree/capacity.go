package tree

import (
	"fmt"
	"sync/atomic"

	"golang.org/x/sys/unix"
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

// readCapacity returns the capacity under our resource limits.
func readCapacity() *capacity {
	const each = 3
	var l unix.Rlimit
	if unix.Getrlimit(unix.RLIMIT_NOFILE, &l) == nil && l.Max/each < maxTracers {
		return &capacity{most: l.Max / each, advice: fmt.Sprintf("raise ulimit -Hn from %d to %d or more for each", l.Max, each+1)}
	}
	return &capacity{most: maxTracers, advice: "spread them over more nodes"}
}

// admit counts one more process.
//
// Expected errors: *Refusal.
func (c *capacity) admit() error {
	if c == nil || c.taken.Add(1) <= c.most {
		return nil
	}
	return &Refusal{Obstacles: []string{fmt.Sprintf("the job has more than %d processes on this node, too many for a checkpoint: %s", c.most, c.advice)}}
}

package process

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/process/ptrace"
)

// Where and when a thread runs: sched(7), set_mempolicy(2).
const (
	schedAttrSize = 48   // struct sched_attr, its first version
	maxNodes      = 1024 // of a node mask
)

// schedulingQuery holds the queries of a batch for the scheduling of a thread.
type schedulingQuery struct {
	attr, mode, nodes uint64 // where the answers are
	sched, memory     *ptrace.Call
}

func askScheduling(b *ptrace.Batch) *schedulingQuery {
	q := &schedulingQuery{attr: b.Alloc(schedAttrSize), mode: b.Alloc(8), nodes: b.Alloc(maxNodes / 8)}
	q.sched = b.Call(unix.SYS_SCHED_GETATTR, 0, q.attr, schedAttrSize, 0)
	q.memory = b.Call(unix.SYS_GET_MEMPOLICY, q.mode, q.nodes, maxNodes, 0, 0)
	return q
}

// answer copies the results that the kernel supplied into t.
func (q *schedulingQuery) answer(b *ptrace.Batch, t *image.Thread) error {
	raw, err := b.Read(q.attr, int(q.nodes-q.attr)+maxNodes/8)
	if err != nil {
		return err
	}
	if q.sched.Err() == nil {
		t.Scheduler = wordsOf(raw[:schedAttrSize])
		if isFair(t.Scheduler) {
			t.Scheduler[3] = 0 // the time slice is specific to this machine
		}
	}
	if q.memory.Err() == nil {
		mask := wordsOf(raw[q.nodes-q.attr:])
		for len(mask) > 0 && mask[len(mask)-1] == 0 {
			mask = mask[:len(mask)-1]
		}
		t.MemPolicy = append([]uint64{wordsOf(raw[q.mode-q.attr:])[0] & 0xffffffff}, mask...)
	}
	return nil
}

// isFair reports whether a thread of these scheduling attributes shares processors
// with others by its nice value.
func isFair(attr []uint64) bool {
	policy := attr[0] >> 32
	return policy == 0 || policy == 3 || policy == 5 // SCHED_OTHER, SCHED_BATCH, SCHED_IDLE
}

// schedulerOf returns the scheduling attributes of t; older images have only some
// of them.
func schedulerOf(t *image.Thread) []uint64 {
	if t.Scheduler != nil {
		return t.Scheduler
	}
	const resetOnFork = 0x40000000
	reset := uint64(0)
	if t.Policy&resetOnFork != 0 {
		reset = 1
	}
	return []uint64{schedAttrSize | uint64(t.Policy&^resetOnFork)<<32, reset, uint64(uint32(t.Nice)) | uint64(t.Priority)<<32, 0, 0, 0}
}

// withNice returns a copy of a struct sched_attr that has the nice value of t.
func withNice(attr []uint64, t *image.Thread) []uint64 {
	attr = slices.Clone(attr)
	if len(attr) > 2 {
		attr[2] = attr[2]>>32<<32 | uint64(uint32(t.Nice))
	}
	return attr
}

// scheduling compares policy, priority, processors and memory nodes. A program continues even if
// it gets less than it had.
func scheduling(have, want *image.Thread) []change {
	var list []change
	add := func(what string, moving bool, nr uint64, args ...arg) {
		c := ask(want.TID, fmt.Sprintf("thread %d: %s", want.TID, what), nr, args...)
		c.optional, c.speed, c.moving = true, true, moving
		list = append(list, c)
	}
	if s := schedulerOf(want); !slices.Equal(s, schedulerOf(have)) {
		// Without privilege a lower nice value fails the whole call, so the rest is set first.
		if rest := withNice(s, have); want.Nice < have.Nice && !slices.Equal(rest, schedulerOf(have)) {
			add("scheduling policy", false, unix.SYS_SCHED_SETATTR, num(0), words(rest...), num(0))
		}
		add("scheduling priority", false, unix.SYS_SCHED_SETATTR, num(0), words(s...), num(0))
	}
	if len(want.Affinity) > 0 && !slices.Equal(want.Affinity, have.Affinity) {
		// A node with fewer processors has only some of them.
		fewer := len(have.Affinity) > 0
		for i, cpus := range have.Affinity {
			fewer = fewer && i < len(want.Affinity) && cpus&^want.Affinity[i] == 0
		}
		add("processor affinity", fewer, unix.SYS_SCHED_SETAFFINITY, num(0), num(8*len(want.Affinity)), words(want.Affinity...))
	}
	if p := want.MemPolicy; p != nil && have.MemPolicy != nil && !slices.Equal(p, have.MemPolicy) {
		add("memory nodes", false, unix.SYS_SET_MEMPOLICY, num(p[0]), words(p[1:]...), num(64*len(p[1:])+1))
	}
	return list
}

// Seat has threads run on a processor for a moment; seats has it by their ids. Linux then wakes them there or
// nearby, although their affinities are as before.
//
// Expected errors: those of ptrace.Batch.RunAll, and of sched_setaffinity(2) for the affinity that a thread had.
func Seat(ctx context.Context, f *ptrace.Frozen, seats map[int]int) error {
	for _, th := range f.Threads {
		st, err := procfs.ReadStatus(th.TID)
		if err != nil {
			return err
		}
		cpu, ok := seats[st.Inner()]
		var was, one unix.CPUSet
		one.Set(cpu)
		if !ok || unix.SchedGetaffinity(th.TID, &was) != nil || unix.SchedSetaffinity(th.TID, &one) != nil {
			continue
		}
		b := f.Batch(th)
		b.Call(unix.SYS_GETTID)
		if err = f.CheckThread(st); err == nil {
			err = b.RunAll(ctx)
		}
		if err = errors.Join(err, unix.SchedSetaffinity(th.TID, &was)); err != nil {
			return err
		}
	}
	return nil
}

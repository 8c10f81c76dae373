package process

import (
	"cmp"
	"context"
	"encoding/binary"
	"fmt"
	"slices"

	"github.com/lampause/lampause/process/ptrace"
)

// change is one difference between a process and its target state, and how to remove it: by system
// calls in one of its threads, or by do.
type change struct {
	tid   int    // the thread that makes the calls; 0: the first
	what  string // "timer 3": names it in errors
	calls []call
	do    func(ctx context.Context, f *ptrace.Frozen, th *ptrace.Thread) error

	// A program can go on without an optional change; the failure is noted.
	optional bool
	// speed marks an optional change that affects only performance, not behaviour.
	speed bool
	// moving marks state that changes by itself, such as the remaining time of a timer: it is not
	// compared again.
	moving bool
}

// call is a system call with its arguments.
type call struct {
	nr   uint64
	args []arg
}

// arg is an argument of a call: a number, or bytes that are passed by address.
type arg interface{ in(b *ptrace.Batch) uint64 }

type (
	num  uint64
	data []byte
)

func (n num) in(*ptrace.Batch) uint64    { return uint64(n) }
func (d data) in(b *ptrace.Batch) uint64 { return b.Bytes(d) }

// text is a string as system calls take it.
func text(s string) data { return append(data(s), 0) }

// words are 64-bit words as system calls take them.
func words(w ...uint64) data {
	d := make(data, 0, 8*len(w))
	for _, x := range w {
		d = binary.LittleEndian.AppendUint64(d, x)
	}
	return d
}

// ask returns a change that one system call of thread tid makes.
func ask(tid int, what string, nr uint64, args ...arg) change {
	return change{tid: tid, what: what, calls: []call{{nr, args}}}
}

func (c *call) add(b *ptrace.Batch) *ptrace.Call {
	args := make([]uint64, len(c.args))
	for i, a := range c.args {
		args[i] = a.in(b)
	}
	return b.Call(c.nr, args...)
}

// apply makes the changes in order. Calls of the same thread that follow one
// another cost one stop. failed has the errors of optional changes.
func apply(ctx context.Context, f *ptrace.Frozen, threads map[int]*ptrace.Thread, list []change) (failed map[string]error, err error) {
	failed = map[string]error{}
	for len(list) > 0 {
		th := threads[list[0].tid]
		if th == nil {
			return nil, fmt.Errorf("%s: there is no thread %d", list[0].what, list[0].tid)
		}
		n := 1
		if list[0].do == nil {
			n = slices.IndexFunc(list, func(c change) bool { return c.do != nil || c.tid != list[0].tid })
			if n < 0 {
				n = len(list)
			}
		}
		errs, err := applySome(ctx, f, th, list[:n])
		if err != nil {
			return nil, fmt.Errorf("%s: %w", list[0].what, err)
		}
		for i, err := range errs {
			if err != nil && !list[i].optional {
				return nil, fmt.Errorf("%s: %w", list[i].what, err)
			}
			if err != nil {
				failed[list[i].what] = err
			}
		}
		list = list[n:]
	}
	return failed, nil
}

// applySome applies one change through its do, or several through calls in thread th. errs has the
// error of each change.
func applySome(ctx context.Context, f *ptrace.Frozen, th *ptrace.Thread, list []change) (errs []error, err error) {
	if list[0].do != nil {
		return []error{list[0].do(ctx, f, th)}, nil
	}
	b := f.Batch(th)
	made := make([][]*ptrace.Call, len(list))
	for i := range list {
		for k := range list[i].calls {
			made[i] = append(made[i], list[i].calls[k].add(b))
		}
	}
	if err := b.RunAll(ctx); err != nil {
		return nil, err
	}
	errs = make([]error, len(list))
	for i, calls := range made {
		for _, c := range calls {
			errs[i] = cmp.Or(errs[i], c.Err())
		}
	}
	return errs, nil
}

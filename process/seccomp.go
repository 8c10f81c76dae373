package process

import (
	"bytes"
	"context"
	"fmt"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/process/ptrace"
)

func sameFilter(a, b image.SeccompFilter) bool {
	return a.Log == b.Log && bytes.Equal(a.Program, b.Program)
}

// commonFilters counts the oldest seccomp filters that all threads have.
func commonFilters(p *image.Process) int {
	first := p.Threads[0].Filters
	for n := range first {
		if slices.ContainsFunc(p.Threads, func(t image.Thread) bool { return len(t.Filters) <= n || !sameFilter(t.Filters[n], first[n]) }) {
			return n
		}
	}
	return len(first)
}

// checkSharedFilters refuses a filter that only some of the threads have. The effect of
// SECCOMP_FILTER_FLAG_TSYNC depends on whether they share one filter or each has its own, and the
// kernel does not report which.
func checkSharedFilters(p *image.Process) error {
	n := commonFilters(p)
	var seen []image.SeccompFilter
	for i := range p.Threads {
		own := p.Threads[i].Filters[n:]
		if len(own) == 0 {
			continue
		}
		if slices.ContainsFunc(seen, func(f image.SeccompFilter) bool { return sameFilter(f, own[0]) }) {
			return ptrace.Unsupported("a seccomp filter that several threads have, but not all, is not supported")
		}
		seen = append(seen, own[0])
	}
	return nil
}

// checkFilters refuses threads whose seccomp filters differ from want. A thread that has ended is
// recreated with the filters of the first thread. Call it after CheckFree.
func checkFilters(f *ptrace.Frozen, want *image.Process) error {
	live, err := byInnerID(f)
	if err != nil {
		return err
	}
	for i := range want.Threads {
		t := &want.Threads[i]
		th, did := live[t.TID], "has installed a seccomp filter since the checkpoint"
		if th == nil {
			th, did = f.Leader(), "has ended, and had other seccomp filters than the first thread"
		}
		have, err := f.Filters(th)
		if err != nil {
			return err
		}
		if !slices.EqualFunc(have, t.Filters, sameFilter) {
			return fmt.Errorf("thread %d %s", t.TID, did)
		}
	}
	return nil
}

// filters gives threads the seccomp filters that they lack. Filters common to all threads are
// installed once, so that the threads share them. It runs before rights are dropped: without
// no_new_privs it needs CAP_SYS_ADMIN.
func filters(have, want *image.Process) []change {
	var list []change
	common := commonFilters(want)
	for i := range want.Threads {
		t := &want.Threads[i]
		k := slices.IndexFunc(have.Threads, func(h image.Thread) bool { return h.TID == t.TID })
		if k < 0 {
			continue
		}
		for n := len(have.Threads[k].Filters); n < len(t.Filters); n++ {
			if i == 0 || n >= common {
				list = append(list, install(t.TID, t.Filters[n], n < common))
			}
		}
	}
	return list
}

// install adds a filter to thread tid, or to all threads.
func install(tid int, filter image.SeccompFilter, all bool) change {
	flags := uint64(unix.SECCOMP_FILTER_FLAG_SPEC_ALLOW) // speculation is an attribute of its own
	if filter.Log {
		flags |= unix.SECCOMP_FILTER_FLAG_LOG
	}
	if all {
		flags |= unix.SECCOMP_FILTER_FLAG_TSYNC | unix.SECCOMP_FILTER_FLAG_TSYNC_ESRCH
	}
	return change{tid: tid, what: fmt.Sprintf("thread %d: seccomp filter", tid), do: func(ctx context.Context, f *ptrace.Frozen, th *ptrace.Thread) error {
		if err := f.SuspendFilters(); err != nil {
			return err
		}
		b := f.Batch(th)
		b.Call(unix.SYS_SECCOMP, unix.SECCOMP_SET_MODE_FILTER, flags, b.Words(uint64(len(filter.Program)/unix.SizeofSockFilter), b.Bytes(filter.Program)))
		return b.Run(ctx)
	}}
}

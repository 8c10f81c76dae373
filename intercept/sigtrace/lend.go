package sigtrace

import (
	"encoding/json"
	"maps"
	"os"
	"time"

	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/process/ptrace"
)

// serve is the lender's side of a ptrace.Loan.
func (t *Tracer) serve(stream *os.File) {
	defer func() { _ = stream.Close() }() // tells the borrower that the process is back
	var asked ptrace.Loan
	in := json.NewDecoder(stream)
	if in.Decode(&asked) != nil {
		return
	}
	var p *process // belongs to the tracer's thread
	t.post(func() {
		p = t.lend(asked.PID, func(l ptrace.Loan) {
			if l.Intercepted = t.calls != nil; l.Unparkable {
				p = nil
			}
			go func() { _ = json.NewEncoder(stream).Encode(l) }() // fails if the borrower has given up
		})
	})
	parked := map[int]ptrace.Parked{}
	for back := (ptrace.Loan{}); in.Decode(&back) == nil; {
		maps.Copy(parked, back.Threads)
	}
	if t.calls != nil {
		t.calls.returns(asked.PID)
	}
	t.await(func(done func()) {
		if p == nil {
			done()
			return
		}
		maps.Copy(p.parked, parked)
		p.lent, p.granted, p.returned = false, nil, done
		if t.moving[p.pid] == p {
			t.advance(p)
		}
	})
}

// lend begins a loan. It returns nil if the process is not the tracer's to lend.
func (t *Tracer) lend(pid int, granted func(ptrace.Loan)) *process {
	if t.threads.Filtered[pid] {
		granted(ptrace.Loan{Filtered: true})
		return nil
	}
	p := t.moving[pid]
	if p == nil && (t.holdsUsed || t.calls != nil) { // else the next Hold may get in the borrower's way again
		p = t.move(pid)
		t.advance(p)
	}
	if ours, _ := t.threadsOf(pid); p == nil && len(ours) == 0 || p != nil && p.lent {
		granted(ptrace.Loan{})
		return nil
	}
	p = t.move(pid)
	p.lent, p.granted = true, granted
	t.advance(p)
	return p
}

// refuse ends the loan of a process that must not run without a tracer, and cannot be parked.
func (t *Tracer) refuse(p *process) {
	if p.granted != nil {
		p.granted(ptrace.Loan{Unparkable: true})
	}
	p.lent, p.granted = false, nil
	t.advance(p)
}

// debuggerTime is how long a thread is left free for a debugger whose call is already waiting.
const debuggerTime = 2 * time.Second

// Yield detaches from the thread that thread caller knows as target and is about to trace. The
// tracer attaches again when that thread is free.
func (t *Tracer) Yield(caller, target int) {
	for _, tid := range threadsKnownAs(caller, target) {
		if st, err := procfs.ReadStatus(tid); err == nil && st.TracerPid == t.tid && tid != caller {
			t.await(func(done func()) { t.yield(st.Tgid, tid, done) })
		}
	}
}

// YieldCaller is Yield for a thread that waits in an announced PTRACE_TRACEME, where it cannot
// stop. If it returns true, answer the call with ptrace.Restart: the thread repeats it untraced.
func (t *Tracer) YieldCaller(tid int) bool {
	st, err := procfs.ReadStatus(tid)
	return err == nil && st.TracerPid == t.tid && t.await(func(done func()) {
		t.yield(st.Tgid, tid, func() {})
		done()
	})
}

func (t *Tracer) yield(pid, tid int, free func()) {
	p := t.move(pid)
	p.yielding[tid] = free
	t.advance(p)
}

// yielded tells a debugger that waits for a thread that it is free.
func (p *process) yielded(tid int) {
	if free := p.yielding[tid]; free != nil {
		delete(p.yielding, tid)
		p.absent = time.Now().Add(debuggerTime)
		free()
	}
}

// threadsKnownAs returns the threads that have the id inner in a pid namespace as deep as that of
// thread caller.
func threadsKnownAs(caller, inner int) (found []int) {
	from, err := procfs.ReadStatus(caller)
	if err != nil || len(from.NSPid) < 2 {
		return []int{inner}
	}
	depth := len(from.NSPid) - 1
	pids, _ := procfs.Tree(1) //nolint:errcheck // init exists
	for _, pid := range pids {
		tids, _ := procfs.Tasks(pid) //nolint:errcheck // it has ended
		for _, tid := range tids {
			if st, err := procfs.ReadStatus(tid); err == nil && depth < len(st.NSPid) && st.NSPid[depth] == inner {
				found = append(found, tid)
			}
		}
	}
	return found
}

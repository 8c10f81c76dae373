package process

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/limits"
	"github.com/lampause/lampause/process/ptrace"
)

// attribute is a small number that the kernel keeps per thread or per process, with the calls by
// which the thread itself reads and sets it.
type attribute struct {
	name string
	get  call // returns the value, unless stored is set
	// stored says that the value is written to the address after get's arguments.
	stored bool
	when   int64                    // bits that a result must have; without them the value cannot be set
	plain  int64                    // the default; assumed where the kernel does not know the attribute
	set    func(value int64) []call // nil: it is restored elsewhere
	// bits replaces get if it is set: the value has the bits whose calls succeed.
	bits map[int64]call
	// canonical, if set, maps values that mean the same to the one that can be set.
	canonical func(value int64) int64
}

// one returns a setter that makes a single call, with the value as its last argument.
func one(nr uint64, args ...arg) func(int64) []call {
	return func(v int64) []call { return []call{{nr, append(args[:len(args):len(args)], num(v))}} }
}

// threadAttributes are those that each thread has for itself.
// Source: prctl(2), personality(2), ioprio_set(2).
func threadAttributes() []attribute {
	const mceKill, mceKillSet, mceKillGet = 33, 1, 34
	const whoProcess, everything = 1, 0xffffffff
	speculation := func(name string, which, plain int64) attribute {
		const settable = unix.PR_SPEC_PRCTL
		return attribute{
			name: name, get: call{unix.SYS_PRCTL, []arg{num(unix.PR_GET_SPECULATION_CTRL), num(which)}},
			when: settable, plain: settable | plain,
			set: func(v int64) []call {
				return one(unix.SYS_PRCTL, num(unix.PR_SET_SPECULATION_CTRL), num(which))(v &^ settable)
			},
		}
	}
	return []attribute{
		speculation("speculative store bypass", unix.PR_SPEC_STORE_BYPASS, unix.PR_SPEC_ENABLE),
		speculation("speculation on indirect branches", unix.PR_SPEC_INDIRECT_BRANCH, unix.PR_SPEC_ENABLE),
		speculation("flush of the level 1 cache", unix.PR_SPEC_L1D_FLUSH, unix.PR_SPEC_DISABLE),
		{name: "timer slack", get: call{unix.SYS_PRCTL, []arg{num(unix.PR_GET_TIMERSLACK)}}, set: one(unix.SYS_PRCTL, num(unix.PR_SET_TIMERSLACK))},
		{name: "personality", get: call{unix.SYS_PERSONALITY, []arg{num(everything)}}, set: one(unix.SYS_PERSONALITY)},
		{name: "machine check policy", get: call{unix.SYS_PRCTL, []arg{num(mceKillGet)}}, set: one(unix.SYS_PRCTL, num(mceKill), num(mceKillSet))},
		{name: "use of the time stamp counter", get: call{unix.SYS_PRCTL, []arg{num(unix.PR_GET_TSC)}}, stored: true, set: one(unix.SYS_PRCTL, num(unix.PR_SET_TSC))},
		{name: "i/o priority", canonical: canonicalIOPriority, get: call{unix.SYS_IOPRIO_GET, []arg{num(whoProcess), num(0)}}, set: one(unix.SYS_IOPRIO_SET, num(whoProcess), num(0))},
	}
}

// canonicalIOPriority drops the level of a priority without a class. Linux 5.10 reports level 4 until a
// thread has done its first I/O, and refuses to set that.
func canonicalIOPriority(value int64) int64 {
	const classShift, level = 13, 7
	if value>>classShift == 0 {
		return value &^ level
	}
	return value
}

// Subreaper names the attribute that is set by PR_SET_CHILD_SUBREAPER.
const Subreaper = "subreaper"

// processAttributes are those of the whole process. Source: prctl(2), membarrier(2).
func processAttributes() []attribute {
	const registrations = 1 << 9 // MEMBARRIER_CMD_GET_REGISTRATIONS, Linux 6.3
	const setMerge, getMerge = 67, 68
	return append([]attribute{
		{name: Subreaper, get: call{unix.SYS_PRCTL, []arg{num(unix.PR_GET_CHILD_SUBREAPER)}}, stored: true, set: one(unix.SYS_PRCTL, num(unix.PR_SET_CHILD_SUBREAPER))},
		{name: "no huge pages", get: call{unix.SYS_PRCTL, []arg{num(unix.PR_GET_THP_DISABLE)}}, set: one(unix.SYS_PRCTL, num(unix.PR_SET_THP_DISABLE))},
		{name: "merging of equal pages", get: call{unix.SYS_PRCTL, []arg{num(getMerge)}}, set: one(unix.SYS_PRCTL, num(setMerge))},
		{name: "memory barriers", get: call{unix.SYS_MEMBARRIER, []arg{num(registrations), num(0)}}, bits: barrierTrials(), set: func(v int64) []call {
			var out []call
			for bit := int64(1); bit <= v; bit <<= 1 { // each is registered by a command of its own
				if v&bit != 0 {
					out = append(out, call{unix.SYS_MEMBARRIER, []arg{num(bit), num(0)}})
				}
			}
			return out
		}},
	}, cpuAttributes()...)
}

// barrierTrials returns, where the kernel does not list registrations, the barriers that fail
// without one. The command that registers a barrier is the next bit.
func barrierTrials() map[int64]call {
	if kernel.MembarrierRegistrations.Available() {
		return nil
	}
	const private, syncCore, rseq = 1 << 3, 1 << 5, 1 << 7 // MEMBARRIER_CMD_PRIVATE_EXPEDITED*
	trials := map[int64]call{}
	for _, barrier := range []int64{private, syncCore, rseq} {
		trials[barrier<<1] = call{unix.SYS_MEMBARRIER, []arg{num(barrier), num(0)}}
	}
	return trials
}

// attributeFiles lists the attributes of a process that are files in /proc.
// Source: proc_pid_oom_score_adj(5), proc_pid_coredump_filter(5).
func attributeFiles() []string { return []string{"oom_score_adj", "coredump_filter"} }

// lockToCome names the attribute that is the argument of mlockall(2) for memory that
// is mapped later.
const lockToCome = "lock of memory that is mapped later"

// lockFuture compares the lockToCome attribute. Clearing it also removes all other memory locks.
func lockFuture(have, want *image.Process) []change {
	v, ok := want.Attributes[lockToCome]
	if !ok || have.Attributes[lockToCome] == v {
		return nil
	}
	// The query reflects an earlier moment, so a second look would return the same value.
	c := change{what: lockToCome, optional: true, moving: true}
	if v != 0 {
		c.calls = []call{{unix.SYS_MLOCKALL, []arg{num(v)}}}
		return []change{c}
	}
	c.do = func(ctx context.Context, f *ptrace.Frozen, th *ptrace.Thread) error {
		b := f.Batch(th)
		b.Call(unix.SYS_MUNLOCKALL)
		if err := b.Run(ctx); err != nil {
			return err
		}
		left, err := LockMemory(ctx, f, want)
		if err == nil && len(left) > 0 {
			err = errors.New(strings.Join(left, "; "))
		}
		return err
	}
	return []change{c}
}

// asked holds the attribute queries of a batch.
type asked struct {
	list  []attribute
	calls []*ptrace.Call
	bits  []map[int64]*ptrace.Call
	at    uint64
	lock  *ptrace.LockAsk // of the whole process
}

func askAttributes(b *ptrace.Batch, list []attribute) *asked {
	q := &asked{list: list, at: b.Alloc(8 * len(list))}
	for i := range list {
		get := list[i].get
		if list[i].stored {
			get.args = append(get.args[:len(get.args):len(get.args)], num(q.at+8*uint64(i)))
		}
		q.calls = append(q.calls, get.add(b))
		q.bits = append(q.bits, map[int64]*ptrace.Call{})
		for bit, trial := range list[i].bits {
			q.bits[i][bit] = trial.add(b)
		}
	}
	return q
}

// answer returns the values that the kernel knows.
func (q *asked) answer(b *ptrace.Batch) (map[string]int64, error) {
	raw, err := b.Read(q.at, 8*len(q.list))
	if err != nil {
		return nil, err
	}
	out := map[string]int64{}
	for i, c := range q.calls {
		switch {
		case len(q.bits[i]) > 0:
			out[q.list[i].name] = succeeded(q.bits[i])
		case c.Err() != nil || c.Ret&q.list[i].when != q.list[i].when:
		case q.list[i].stored:
			out[q.list[i].name] = int64(int32(binary.LittleEndian.Uint32(raw[8*i:])))
		default:
			out[q.list[i].name] = c.Ret
		}
	}
	return out, nil
}

// succeeded returns the bits whose calls have succeeded.
func succeeded(trials map[int64]*ptrace.Call) (value int64) {
	for bit, c := range trials {
		if c.Err() == nil {
			value |= bit
		}
	}
	return value
}

// numbers compares the attributes in list. An attribute that this kernel does not know is reported
// only if the program had set it.
func numbers(tid int, have, want map[string]int64, list []attribute) []change {
	var out []change
	for i := range list {
		a := &list[i]
		v, ok := want[a.name]
		now, known := have[a.name]
		if !known {
			now = a.plain
		}
		if a.canonical != nil {
			now, v = a.canonical(now), a.canonical(v)
		}
		if !ok || now == v || a.set == nil {
			continue
		}
		what := a.name
		if tid != 0 {
			what = fmt.Sprintf("thread %d: %s", tid, what)
		}
		out = append(out, change{tid: tid, what: what, calls: a.set(v), optional: true})
	}
	return out
}

// attributes compares the remaining process-wide state.
func attributes(have, want *image.Process) []change {
	var list []change
	if want.Umask != have.Umask {
		list = append(list, ask(0, "umask", unix.SYS_UMASK, num(want.Umask)))
	}
	if want.Cwd != have.Cwd && want.CwdEntry == 0 { // else see EnterDeleted
		dir, _ := inside(have.Root, want.Cwd) // CheckBack has verified that it is inside
		list = append(list, ask(0, "working directory "+want.Cwd, unix.SYS_CHDIR, text(dir)))
	}
	if want.Root != "" && have.Root == "" { // after the working directory, which may be outside
		list = append(list, ask(0, "root directory "+want.Root, unix.SYS_CHROOT, text(want.Root)))
	}
	list = append(list, numbers(0, have.Attributes, want.Attributes, processAttributes())...)
	list = append(list, lockFuture(have, want)...)
	for _, name := range attributeFiles() {
		v, ok := want.Attributes[name]
		if now, known := have.Attributes[name]; !ok || known && now == v {
			continue
		}
		list = append(list, change{what: name, optional: true, do: func(_ context.Context, f *ptrace.Frozen, _ *ptrace.Thread) error {
			return f.WriteAttribute(name, v)
		}})
	}
	return list
}

// resourceLimits compares the resource limits. A program continues even with lower limits than it had.
func resourceLimits(have, want *image.Process) []change {
	var list []change
	for _, l := range want.Rlimits {
		if slices.Contains(have.Rlimits, l) {
			continue
		}
		list = append(list, change{
			what: "limit " + limits.Name(l.Resource), optional: true,
			do: func(ctx context.Context, f *ptrace.Frozen, th *ptrace.Thread) error {
				return setLimit(ctx, f, th, l)
			},
		})
	}
	return list
}

// setLimit sets a limit from outside if we may raise it, and otherwise through the process itself.
// A limit that may not be raised is set as high as possible, and reported.
func setLimit(ctx context.Context, f *ptrace.Frozen, th *ptrace.Thread, l image.Rlimit) error {
	if err := f.Tracer().Sys().Check("prlimit", f.PID); err != nil {
		return err
	}
	err := unix.Prlimit(f.PID, l.Resource, &unix.Rlimit{Cur: l.Cur, Max: l.Max}, nil)
	if !errors.Is(err, unix.EPERM) {
		return err
	}
	b := f.Batch(th)
	b.Call(unix.SYS_PRLIMIT64, 0, uint64(l.Resource), b.Words(l.Cur, l.Max), 0)
	if err = b.Run(ctx); !errors.Is(err, unix.EPERM) {
		return err
	}
	var has unix.Rlimit
	if err := unix.Prlimit(f.PID, l.Resource, nil, &has); err != nil {
		return err
	}
	low := unix.Rlimit{Cur: min(l.Cur, has.Max), Max: min(l.Max, has.Max)}
	return errors.Join(fmt.Errorf("lowered to %d, the most that is allowed here%.0w", has.Max, err), unix.Prlimit(f.PID, l.Resource, &low, nil))
}

// LiftLimits raises the soft limits of a seed that bound what its clones can be given: the program may have raised
// its own. Restore sets the limits of the image when everything is in place.
//
// Expected errors: those of ptrace.Batch.Run.
func LiftLimits(ctx context.Context, seed *ptrace.Frozen) error {
	limits, err := ptrace.ReadLimits(seed.PID)
	if err != nil {
		return err
	}
	b := seed.Batch(seed.Leader())
	for _, resource := range []uint64{
		unix.RLIMIT_NOFILE, unix.RLIMIT_NPROC, unix.RLIMIT_SIGPENDING, unix.RLIMIT_MEMLOCK, unix.RLIMIT_AS, unix.RLIMIT_DATA,
	} {
		if l := limits[resource]; l.Cur < l.Max {
			b.Call(unix.SYS_PRLIMIT64, 0, resource, b.Words(l.Max, l.Max), 0)
		}
	}
	return b.RunAll(ctx) // a hard limit above fs.nr_open is refused, and few programs need it
}

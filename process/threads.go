package process

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/process/ptrace"
)

// byInnerID maps the threads by the ids that they see themselves.
func byInnerID(f *ptrace.Frozen) (map[int]*ptrace.Thread, error) {
	out := map[int]*ptrace.Thread{}
	for _, th := range f.Threads {
		st, err := procfs.ReadStatus(th.TID)
		if err != nil {
			return nil, err
		}
		out[st.Inner()] = th
	}
	return out, nil
}

// EndThreads ends the threads that want does not have. Call it before memory is
// put back.
//
// Expected errors: those of ptrace.Frozen.ExitThread.
func EndThreads(ctx context.Context, f *ptrace.Frozen, want *image.Process) error {
	live, err := byInnerID(f)
	if err != nil {
		return err
	}
	for i := range want.Threads {
		delete(live, want.Threads[i].TID)
	}
	for _, th := range live {
		if err := f.ExitThread(ctx, th); err != nil {
			return err
		}
	}
	return nil
}

// MakeThread creates thread tid ahead of Restore, unless the process has it already: the /proc
// files of a thread cannot be opened before the thread exists.
//
// Expected errors: those of ptrace.Frozen.CloneThread.
func MakeThread(ctx context.Context, f *ptrace.Frozen, tid int) error {
	live, err := byInnerID(f)
	if err == nil && live[tid] == nil {
		_, err = f.CloneThread(ctx, ptrace.CloneArgs{SetTID: []int{tid}})
	}
	return err
}

// makeThreads gives the process the threads that it lacks, and returns those of
// want by their ids; 0 is the first one. now is want with the ids that the
// threads really have.
func makeThreads(ctx context.Context, f *ptrace.Frozen, want *image.Process) (threads map[int]*ptrace.Thread, now *image.Process, err error) {
	live, err := byInnerID(f)
	if err != nil {
		return nil, nil, err
	}
	w := *want
	w.Threads, w.PTimers = slices.Clone(want.Threads), slices.Clone(want.PTimers)
	threads = map[int]*ptrace.Thread{0: f.Leader()}
	for i := range w.Threads {
		t := &w.Threads[i]
		th := live[t.TID]
		if th == nil {
			if th, err = makeThread(ctx, f, &w, t); err != nil {
				return nil, nil, fmt.Errorf("make thread %d: %w", t.TID, err)
			}
		}
		threads[t.TID] = th
	}
	return threads, &w, nil
}

// makeThread makes a thread with its old id. Where that is not permitted, or the
// id was given to another process (in a pid namespace that is not the pod's own),
// any id will do for the kernel; the C library's copy of it is corrected then.
func makeThread(ctx context.Context, f *ptrace.Frozen, p *image.Process, t *image.Thread) (*ptrace.Thread, error) {
	a := ptrace.CloneArgs{SetTID: []int{t.TID}}
	th, err := f.CloneThread(ctx, a)
	for try := 0; errors.Is(err, unix.EEXIST) && try < 50; try++ {
		time.Sleep(time.Millisecond) // the old thread may be about to exit
		th, err = f.CloneThread(ctx, a)
	}
	if !errors.Is(err, unix.EPERM) && !errors.Is(err, unix.EEXIST) {
		return th, err
	}
	if th, err = f.CloneThread(ctx, ptrace.CloneArgs{}); err != nil {
		return nil, err
	}
	st, err := procfs.ReadStatus(th.TID)
	if err != nil {
		return nil, err
	}
	for i := range p.PTimers {
		if p.PTimers[i].TID == t.TID {
			p.PTimers[i].TID = st.Inner()
		}
	}
	old := t.TID
	t.TID = st.Inner()
	if t.ClearTID == 0 {
		return th, nil
	}
	var word [4]byte // glibc keeps the id here, but musl a lock
	if err := f.ReadMem(t.ClearTID, word[:]); err != nil || int(binary.LittleEndian.Uint32(word[:])) != old {
		return th, err
	}
	return th, f.WriteMem(t.ClearTID, binary.LittleEndian.AppendUint32(nil, uint32(t.TID)))
}

// thread compares the per-thread state.
func thread(have, want *image.Thread) []change {
	var list []change
	add := func(what string, nr uint64, args ...arg) {
		list = append(list, ask(want.TID, fmt.Sprintf("thread %d: %s", want.TID, what), nr, args...))
	}
	const onStack = 1 // SS_ONSTACK follows from the stack pointer
	stack := func(a image.AltStack) image.AltStack { a.Flags &^= onStack; return a }
	if a := stack(want.AltStack); a != stack(have.AltStack) {
		add("alternate signal stack", unix.SYS_SIGALTSTACK, words(a.SP, uint64(uint32(a.Flags)), a.Size), num(0))
	}
	if want.RobustLen != 0 && want.RobustHead != have.RobustHead {
		add("robust list", unix.SYS_SET_ROBUST_LIST, num(want.RobustHead), num(want.RobustLen))
	}
	if want.ClearTID != have.ClearTID {
		add("address of its id", unix.SYS_SET_TID_ADDRESS, num(want.ClearTID))
	}
	if want.PDeathSig != have.PDeathSig {
		add("signal at the parent's death", unix.SYS_PRCTL, num(unix.PR_SET_PDEATHSIG), num(want.PDeathSig))
	}
	if want.Comm != have.Comm {
		add("name", unix.SYS_PRCTL, num(unix.PR_SET_NAME), text(want.Comm))
	}
	if have.RseqAddr != want.RseqAddr || have.RseqLen != want.RseqLen || have.RseqSig != want.RseqSig {
		const unregister = 1 // RSEQ_FLAG_UNREGISTER
		if have.RseqAddr != 0 {
			add("restartable sequences", unix.SYS_RSEQ, num(have.RseqAddr), num(have.RseqLen), num(unregister), num(have.RseqSig))
		}
		if want.RseqAddr != 0 {
			add("restartable sequences", unix.SYS_RSEQ, num(want.RseqAddr), num(want.RseqLen), num(0), num(want.RseqSig))
		}
	}
	list = append(list, numbers(want.TID, have.Attributes, want.Attributes, threadAttributes())...)
	return append(list, scheduling(have, want)...)
}

// askRseq adds a registration that must fail: with EINVAL if the thread has one already.
func askRseq(b *ptrace.Batch) *ptrace.Call {
	const inKernel, size = 0xffff << 48, 32
	return b.Call(unix.SYS_RSEQ, inKernel, size, 0, 0)
}

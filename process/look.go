package process

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/process/ptrace"
)

// Look reads the state of a frozen process, without its mappings and descriptors. Ids are those
// that the process itself sees. State that only a thread itself can read is queried in one batch
// per thread.
//
// Expected errors: those of ptrace.Batch.Run; ptrace.ErrUnsupported.
func Look(ctx context.Context, f *ptrace.Frozen) (*image.Process, error) {
	fds, err := procfs.FDs(f.PID)
	if err != nil {
		return nil, err
	}
	return look(ctx, f, fds, false)
}

// LookToKeep is Look for a checkpoint: it refuses state that could not be restored. Only the descriptors fds can have
// an owner or a signal.
//
// Expected errors: as for Look.
func LookToKeep(ctx context.Context, f *ptrace.Frozen, fds []int) (*image.Process, error) {
	return look(ctx, f, fds, true)
}

func look(ctx context.Context, f *ptrace.Frozen, fds []int, keep bool) (*image.Process, error) {
	im := &image.Process{}
	if err := readProcess(f, im); err != nil {
		return nil, err
	}
	err := f.Tracer().Do(func() error {
		timers, err := readTimers(f.PID)
		if err != nil {
			return err
		}
		var more *ungiven
		if keep {
			more = &ungiven{}
		}
		for _, th := range f.Threads {
			if err := lookThread(ctx, f, th, im, timers, fds, more); err != nil {
				return fmt.Errorf("thread %d: %w", th.TID, err)
			}
		}
		if keep {
			return errors.Join(checkTimers(im), checkSharedFilters(im), more.check(ctx, f, im.Owners))
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	for i := range im.PTimers { // they have thread ids of our pid namespace
		if k := slices.IndexFunc(f.Threads, func(th *ptrace.Thread) bool { return th.TID == im.PTimers[i].TID }); k >= 0 {
			im.PTimers[i].TID = im.Threads[k].TID
		}
	}
	return im, nil
}

// readProcess reads the process-wide state from /proc.
func readProcess(f *ptrace.Frozen, im *image.Process) error {
	st, err := procfs.ReadStatus(f.PID)
	if err != nil {
		return err
	}
	stat, err := procfs.ReadStat(f.PID)
	if err != nil {
		return err
	}
	im.PID, im.PGID, im.SID = st.Inner(), st.InnerGroup(), st.InnerSession()
	im.Umask, im.Comm, im.Nice = st.Umask, stat.Comm, stat.Nice
	im.Foreground = stat.TTY != 0 && stat.TTYGroup == stat.PGrp
	im.Seccomp, im.NoNewPriv, im.Stopped = st.Seccomp, st.NoNewPrivs, int(f.GroupStop)
	dir := "/proc/" + strconv.Itoa(f.PID)
	if im.Exe.Path, err = os.Readlink(dir + "/exe"); err != nil {
		return fmt.Errorf("exe: %w", err)
	}
	if im.Cwd, err = os.Readlink(dir + "/cwd"); err != nil {
		return fmt.Errorf("cwd: %w", err)
	}
	if im.Root, err = procfs.OwnRoot(f.PID); err != nil {
		return fmt.Errorf("root directory: %w", err)
	}
	auxv, err := os.ReadFile(filepath.Join(dir, "auxv"))
	if err != nil {
		return fmt.Errorf("auxv: %w", err)
	}
	im.MM = image.MM{
		StartCode: stat.StartCode, EndCode: stat.EndCode, StartData: stat.StartData, EndData: stat.EndData,
		StartBrk: stat.StartBrk, StartStack: stat.StartStack, ArgStart: stat.ArgStart, ArgEnd: stat.ArgEnd,
		EnvStart: stat.EnvStart, EnvEnd: stat.EnvEnd, Auxv: auxv,
	}
	if im.Rlimits, err = ptrace.ReadLimits(f.PID); err != nil {
		return err
	}
	if im.Pending, err = f.Pending(f.Leader(), true); err != nil {
		return err
	}
	im.Zombies, err = Zombies(f.PID)
	return err
}

// Zombies lists the children of process pid that have ended and were not waited
// for.
func Zombies(pid int) ([]image.Zombie, error) {
	kids, err := procfs.Children(pid)
	if err != nil {
		return nil, err
	}
	var out []image.Zombie
	for _, kid := range kids {
		stat, err := procfs.ReadStat(kid)
		if err != nil || stat.State != 'Z' {
			continue // it lives, or its parent is not the one that is frozen
		}
		st, err := procfs.ReadStatus(kid)
		if err != nil {
			return nil, fmt.Errorf("ended child %d: %w", kid, err)
		}
		parent, err := procfs.ReadStat(pid)
		if err != nil {
			return nil, err
		}
		z := image.Zombie{PID: st.Inner(), Status: stat.ExitCode, Leads: stat.Session == kid}
		if stat.PGrp != parent.PGrp {
			z.Group = st.InnerGroup()
		}
		if !z.Leads && stat.Session != parent.Session {
			z.Session = cmp.Or(st.InnerSession(), -1)
		}
		if z.Group == z.PID { // others may have to join it
			out = slices.Insert(out, 0, z)
		} else {
			out = append(out, z)
		}
	}
	return out, nil
}

// lookThread reads the state of one thread and, for the leader, the process-wide state too.
func lookThread(ctx context.Context, f *ptrace.Frozen, th *ptrace.Thread, im *image.Process, timers []image.PosixTimer, fds []int, more *ungiven) error {
	b := f.Batch(th)
	ask := askThread(b)
	rights, err := ptrace.AskRights(b)
	if err != nil {
		return err
	}
	var shared *sharedAnswers
	if th == f.Leader() {
		shared = askShared(b, timers)
	}
	needed := b.Calls()
	own, placing := askAttributes(b, threadAttributes()), askScheduling(b)
	more.ask(b, rights.Status, shared != nil)
	var all *asked
	var told *askedOwners
	if shared != nil {
		all = askAttributes(b, processAttributes())
		all.lock = ptrace.AskLock(b)
		told = askOwners(b, fds)
	}
	if err := b.RunAll(ctx); err != nil {
		return err
	}
	for _, c := range needed {
		if err := c.Err(); err != nil {
			return err
		}
	}
	if shared != nil {
		if err := errors.Join(shared.read(b, im), readAttributes(f, b, all, im)); err != nil {
			return err
		}
		if im.Owners, err = told.answer(b); err != nil {
			return err
		}
	}
	t, err := readThread(f, th)
	if err != nil {
		return err
	}
	raw, err := b.Read(ask, threadAnswers)
	if err != nil {
		return err
	}
	le := binary.LittleEndian
	t.AltStack = image.AltStack{SP: le.Uint64(raw), Flags: int32(le.Uint32(raw[8:])), Size: le.Uint64(raw[16:])}
	t.ClearTID, t.PDeathSig = le.Uint64(raw[32:]), int(le.Uint32(raw[40:]))
	if t.Rights, err = rights.Answer(b); err != nil {
		return err
	}
	if t.Attributes, err = own.answer(b); err != nil {
		return err
	}
	if err := placing.answer(b, &t); err != nil {
		return err
	}
	t.TID = rights.Status.Inner()
	im.Threads = append(im.Threads, t)
	return nil
}

// readAttributes reads the process-wide attributes, which the first thread has queried through q.
func readAttributes(f *ptrace.Frozen, b *ptrace.Batch, q *asked, im *image.Process) (err error) {
	if im.Attributes, err = q.answer(b); err != nil {
		return err
	}
	if im.Attributes[lockToCome], err = q.lock.Answer(b); err != nil {
		return err
	}
	for _, name := range attributeFiles() {
		v, err := f.ReadAttribute(name)
		if errors.Is(err, fs.ErrNotExist) { // the kernel is built without it
			continue
		}
		if err != nil {
			return err
		}
		im.Attributes[name] = v
	}
	return nil
}

const threadAnswers = 48 // stack_t, the thread id's address, the signal of the parent's death

// askThread queries the state that only the thread itself can read, and returns the address of the
// results.
func askThread(b *ptrace.Batch) (at uint64) {
	at = b.Alloc(threadAnswers)
	b.Call(unix.SYS_SIGALTSTACK, 0, at)
	b.Call(unix.SYS_PRCTL, unix.PR_GET_TID_ADDRESS, at+32)
	b.Call(unix.SYS_PRCTL, unix.PR_GET_PDEATHSIG, at+40)
	return at
}

// readThread reads the thread state that is visible from outside. It runs after the injection,
// which may have moved the thread out of a restartable sequence.
func readThread(f *ptrace.Frozen, th *ptrace.Thread) (t image.Thread, err error) {
	sys := f.Tracer().Sys()
	stat, err := procfs.ReadThreadStat(th.TID)
	var errs [7]error
	t.Policy, t.Priority, errs[0] = sys.SchedParam(th.TID)
	t.Affinity, errs[1] = sys.Affinity(th.TID)
	t.RobustHead, t.RobustLen, errs[2] = sys.GetRobustList(th.TID)
	t.XState, errs[3] = f.XState(th)
	t.Pending, errs[4] = f.Pending(th, false)
	rs, rseqErr := f.Rseq(th)
	errs[5] = rseqErr
	t.Filters, errs[6] = f.Filters(th)
	if err := errors.Join(append(errs[:], err)...); err != nil {
		return t, err
	}
	if th.Signal != 0 { // on its way to the handler
		t.Pending = append([][]byte{th.SigInfo}, t.Pending...)
	}
	t.RseqAddr, t.RseqLen, t.RseqSig = rs.Addr, rs.Len, rs.Sig
	regs := ptrace.Normalise(th.Regs)
	t.Comm, t.Nice = stat.Comm, stat.Nice
	t.Regs, t.SigMask, t.LeftNS = kernel.Words(&regs), th.SigMask, f.Left(th).Nanoseconds()
	return t, nil
}

// sharedAnswers is where the leader stores the results of process-wide queries.
type sharedAnswers struct {
	actions, itimers, ptimers uint64
	brk, dumpable             *ptrace.Call
	overruns                  []*ptrace.Call
	timers                    []image.PosixTimer
}

// askShared asks for handlers, timers, brk and flags of the process.
func askShared(b *ptrace.Batch, timers []image.PosixTimer) *sharedAnswers {
	s := &sharedAnswers{timers: timers, overruns: make([]*ptrace.Call, len(timers))}
	s.actions = b.Alloc(32 * 64)
	s.itimers = b.Alloc(32 * 3)
	s.ptimers = b.Alloc(32 * len(timers))
	s.brk = b.Call(unix.SYS_BRK, 0)
	s.dumpable = b.Call(unix.SYS_PRCTL, unix.PR_GET_DUMPABLE)
	for sig := range uint64(64) {
		b.Call(unix.SYS_RT_SIGACTION, sig+1, 0, s.actions+32*sig, 8)
	}
	for i := range uint64(3) {
		b.Call(unix.SYS_GETITIMER, i, s.itimers+32*i)
	}
	for i := range timers {
		b.Call(unix.SYS_TIMER_GETTIME, uint64(timers[i].ID), s.ptimers+32*uint64(i))
		s.overruns[i] = b.Call(unix.SYS_TIMER_GETOVERRUN, uint64(timers[i].ID))
	}
	return s
}

// read copies the results into im.
func (s *sharedAnswers) read(b *ptrace.Batch, im *image.Process) error {
	timers := s.timers
	raw, err := b.Read(s.actions, int(s.ptimers-s.actions)+32*len(timers))
	if err != nil {
		return err
	}
	im.MM.Brk, im.Dumpable = uint64(s.brk.Ret), int(s.dumpable.Ret)
	w := wordsOf(raw)
	im.Actions = make([]image.SigAction, 64)
	for i := range im.Actions {
		a := w[4*i:]
		im.Actions[i] = image.SigAction{Handler: a[0], Flags: a[1], Restorer: a[2], Mask: a[3]}
	}
	w = w[(s.itimers-s.actions)/8:]
	for i := range im.ITimers {
		t := w[4*i:]
		im.ITimers[i] = image.ITimer{IntervalUS: int64(t[0]*1e6 + t[1]), ValueUS: int64(t[2]*1e6 + t[3])}
	}
	w = wordsOf(raw[s.ptimers-s.actions:])
	for i := range timers {
		t := w[4*i:]
		timers[i].IntervalNS, timers[i].ValueNS = int64(t[0]*1e9+t[1]), int64(t[2]*1e9+t[3])
		timers[i].Overrun = int(s.overruns[i].Ret)
	}
	im.PTimers = timers
	return nil
}

// wordsOf reads little-endian 64-bit words.
func wordsOf(raw []byte) []uint64 {
	w := make([]uint64, len(raw)/8)
	for i := range w {
		w[i] = binary.LittleEndian.Uint64(raw[8*i:])
	}
	return w
}

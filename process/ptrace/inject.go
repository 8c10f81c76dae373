package ptrace

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/arch"
)

// Call is a system call to be injected. Ret is the kernel's raw result, valid when Done.
type Call struct {
	Nr   uint64
	Args [6]uint64
	Ret  int64
	Done bool // it was carried out
}

// Err returns the call's failure as a *kernel.Error, or nil.
func (c *Call) Err() error {
	if !c.Done {
		return fmt.Errorf("inject %s: not carried out", syscallName(c.Nr))
	}
	if errno := Errno(c.Ret); errno != 0 {
		return &kernel.Error{Op: "inject " + syscallName(c.Nr), Errno: errno}
	}
	return nil
}

// Errno returns the error number in a raw system call result, or 0.
func Errno(ret int64) unix.Errno {
	if ret < 0 && ret >= -4095 {
		return unix.Errno(-ret)
	}
	return 0
}

// Batch collects system calls and their data. Only one batch of a Frozen may
// be in use at a time: they share the stub's data area.
type Batch struct {
	f     *Frozen
	th    *Thread
	calls []*Call
	data  []byte
	addr  uint64 // of data[0], 0 when the stub could not be mapped
	err   error  // of a building step; reported by Run
}

// Batch begins a batch that th will carry out. It maps the stub when that is
// not there yet; a failure of that is reported by Run.
func (f *Frozen) Batch(th *Thread) *Batch {
	b := &Batch{f: f, th: th}
	b.err = f.t.Do(func() error { return f.ensureStub(context.Background(), th) })
	b.addr = f.stub + stubData
	return b
}

// inject runs a batch of one system call in the main thread.
func (f *Frozen) inject(ctx context.Context, nr uint64, args ...uint64) error {
	b := f.Batch(f.Leader())
	b.Call(nr, args...)
	return b.Run(ctx)
}

// Bytes stores a copy of p in the data area and returns its address in the
// process, 16-aligned.
func (b *Batch) Bytes(p []byte) uint64 {
	at := b.Alloc(len(p))
	copy(b.data[at-b.addr:], p)
	return at
}

// String stores s with a terminating zero byte.
func (b *Batch) String(s string) uint64 { return b.Bytes(append([]byte(s), 0)) }

// Words stores 64-bit words.
func (b *Batch) Words(w ...uint64) uint64 {
	p := make([]byte, 0, 8*len(w))
	for _, x := range w {
		p = binary.LittleEndian.AppendUint64(p, x)
	}
	return b.Bytes(p)
}

// Alloc reserves n zero bytes and returns their address. Almost 1 GiB is available in total;
// beyond that, Run fails.
func (b *Batch) Alloc(n int) uint64 {
	at := (len(b.data) + 15) &^ 15
	if at+n > stubReach-stubData && b.err == nil {
		b.err = errorf(b.f.PID, "inject: %d bytes of data do not fit", at+n)
	}
	b.data = append(b.data, make([]byte, at+n-len(b.data))...)
	return b.addr + uint64(at)
}

// Call appends a system call; at most six arguments.
func (b *Batch) Call(nr uint64, args ...uint64) *Call {
	c := &Call{Nr: nr}
	copy(c.Args[:], args)
	if nr == unix.SYS_RT_SIGACTION && c.Args[1] != 0 {
		b.f.newHandlers = true
	}
	b.calls = append(b.calls, c)
	return c
}

// Calls returns the calls that Run would carry out.
func (b *Batch) Calls() []*Call { return b.calls }

// Read returns n bytes from addr, an address inside the process, after Run.
func (b *Batch) Read(addr uint64, n int) ([]byte, error) {
	p := make([]byte, n)
	return p, b.f.ReadMem(addr, p)
}

// Run carries the calls out in order and stops at the first that fails; later
// ones are not Done. The batch is empty afterwards; its addresses remain valid, so
// that more calls can follow. Each Run starts from the data as it was stored.
//
// Expected errors: *kernel.Error of the failed call; kernel.ErrGone;
// kernel.ErrTimeout; ErrUnsupported.
func (b *Batch) Run(ctx context.Context) error { return b.run(ctx, true) }

// RunAll carries out all calls, whatever they return; check each Call's Err.
func (b *Batch) RunAll(ctx context.Context) error { return b.run(ctx, false) }

// Query is Run, followed by Read.
func (b *Batch) Query(ctx context.Context, addr uint64, n int) ([]byte, error) {
	if err := b.Run(ctx); err != nil {
		return nil, err
	}
	return b.Read(addr, n)
}

// Inject has the first thread carry out one system call.
func (f *Frozen) Inject(ctx context.Context, nr uint64, args ...uint64) error {
	b := f.Batch(f.Leader())
	b.Call(nr, args...)
	return b.Run(ctx)
}

// InjectWith lends our descriptor to the process for the call that add appends.
func (f *Frozen) InjectWith(ctx context.Context, ours int, add func(b *Batch, theirs uint64) *Call) error {
	theirs, err := f.Receive(ctx, []int{ours})
	if err != nil {
		return err
	}
	b := f.Batch(f.Leader())
	call, closed := add(b, uint64(theirs[0])), b.Call(unix.SYS_CLOSE, uint64(theirs[0]))
	return cmp.Or(b.RunAll(ctx), call.Err(), closed.Err())
}

func (b *Batch) run(ctx context.Context, strict bool) error {
	if b.err != nil {
		return b.err
	}
	calls := b.calls
	b.calls = nil
	return b.f.t.Do(func() error {
		data := b.data
		for part := range slices.Chunk(calls, maxRecords) {
			if err := b.f.runCalls(ctx, b.th, data, part, strict); err != nil {
				return err
			}
			data = nil // the data area now holds answers
		}
		return nil
	})
}

// runCalls has th carry out at most maxRecords calls.
func (f *Frozen) runCalls(ctx context.Context, th *Thread, data []byte, calls []*Call, strict bool) error {
	refused := f.checkCalls(&calls)
	if len(calls) > 0 {
		if err := f.writeBatch(ctx, th, data, calls); err != nil {
			return err
		}
		left, err := f.runStub(ctx, th, uint64(len(calls)), strict, func(int) (bool, error) { return false, nil })
		if err != nil {
			return fmt.Errorf("proc: inject %s...: %w", syscallName(calls[0].Nr), err)
		}
		if err := f.readResults(calls[:uint64(len(calls))-left]); err != nil {
			return err
		}
	}
	if strict {
		for _, c := range calls {
			if !c.Done {
				break
			}
			if errno := Errno(c.Ret); errno != 0 {
				return &kernel.Error{Op: "inject " + syscallName(c.Nr), PID: f.PID, Errno: errno}
			}
		}
	}
	return refused
}

// checkCalls asks the hook about each call and cuts the list at the first that
// it refuses.
func (f *Frozen) checkCalls(calls *[]*Call) error {
	for i, c := range *calls {
		if err := f.sys.Check("inject "+syscallName(c.Nr), f.PID); err != nil {
			*calls = (*calls)[:i]
			return err
		}
	}
	return nil
}

func (f *Frozen) writeBatch(ctx context.Context, th *Thread, data []byte, calls []*Call) error {
	if err := growStub(ctx, f, th, len(data)); err != nil {
		return err
	}
	rec := make([]byte, 0, recordSize*len(calls))
	for _, c := range calls {
		rec = binary.LittleEndian.AppendUint64(rec, c.Nr)
		for _, a := range c.Args {
			rec = binary.LittleEndian.AppendUint64(rec, a)
		}
		rec = binary.LittleEndian.AppendUint64(rec, 0)
	}
	at := f.stub + stubCalls
	local, remote := [][]byte{rec}, []kernel.Range{{Start: at, End: at + uint64(len(rec))}}
	if len(data) > 0 {
		at := f.stub + stubData
		local, remote = append(local, data), append(remote, kernel.Range{Start: at, End: at + uint64(len(data))})
	}
	return f.WriteMemV(local, remote)
}

func (f *Frozen) readResults(calls []*Call) error {
	rec := make([]byte, recordSize*len(calls))
	if err := f.ReadMem(f.stub+stubCalls, rec); err != nil {
		return err
	}
	for i, c := range calls {
		c.Ret = int64(binary.LittleEndian.Uint64(rec[i*recordSize+56:]))
		c.Done = true
	}
	return nil
}

// runStub has th run the stub over n records and returns how many it did not reach. At ptrace
// events (fork, clone, exec) it calls onEvent, and continues unless onEvent returns
// true, which leaves the count undefined. Afterwards th has its own registers and mask again.
func (f *Frozen) runStub(ctx context.Context, th *Thread, n uint64, strict bool,
	onEvent func(event int) (bool, error),
) (left uint64, err error) {
	if err := f.abortRseq(th); err != nil {
		return n, err
	}
	r := f.loopRegs(th, 0, n, strict)
	defer func() { err = errors.Join(err, f.settle(th)) }()
	if err := f.load(th, &r); err != nil {
		return n, err
	}
	now, err := f.runTo(ctx, th, f.stub+stubEnd, onEvent)
	if err != nil {
		return n, err
	}
	return recordsLeft(&now), nil
}

// runTo lets th run until it stops in stopCode, at address end, and returns its
// registers there. At ptrace events it calls onEvent and continues unless onEvent returns true.
func (f *Frozen) runTo(ctx context.Context, th *Thread, end uint64, onEvent func(event int) (bool, error)) (now kernel.Regs, err error) {
	deadline := deadlineOf(ctx)
	for {
		ws, err := f.runToStop(th, deadline, func(tid int) error { return f.sys.Cont(tid, 0) })
		if err != nil {
			return now, err
		}
		event := int(ws) >> 16
		if event == kernel.EventSeccomp { // calls of ours are not recorded
			continue
		}
		if event != 0 && event != kernel.EventStop {
			if stop, err := onEvent(event); err != nil || stop {
				return now, err
			}
			deadline = deadlineOf(ctx)
			continue
		}
		if event != 0 || ws.StopSignal() == unix.SIGSTOP {
			if time.Now().After(deadline) { // stops that keep coming
				return now, kernel.ErrTimeout
			}
			continue
		}
		if now, err = f.sys.GetRegs(th.TID); err != nil {
			return now, err
		}
		if stoppedAt(&now, end) {
			return now, nil
		}
		if ws.StopSignal() != unix.SIGTRAP {
			return now, errorf(f.PID, "inject: thread %d: signal %v at %#x", th.TID, ws.StopSignal(), arch.PC(&now))
		}
		if time.Now().After(deadline) {
			return now, kernel.ErrTimeout
		}
	}
}

func le64(b []byte) uint64 { return binary.LittleEndian.Uint64(b) }

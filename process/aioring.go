package process

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/process/ptrace"
)

// The ring of a context begins with a header that is as long as an event. Source: fs/aio.c, struct
// aio_ring; libaio and fio read it, so the layout is fixed.
const (
	aioEventSize = 32
	aioHeadAt    = 8
	aioMagic     = 0xa10a10a1
)

// aioRing is the ring into which the kernel writes the completions of a context of io_setup(2). The
// kernel keeps its own copy of the tail, so only completions can move it. We cause them with
// probes: requests that complete at once and do nothing.
type aioRing struct {
	f *ptrace.Frozen
	kernel.Range

	cpus  int    // how many the kernel provides for
	file  uint64 // the process' descriptor from which probes read no bytes
	probe uint64 // address of the probe's request, which its events carry
	taken []byte // the program's events that we have taken out of the ring
}

func (r *aioRing) slots() int { return int(r.Len()/aioEventSize) - 1 }

// read returns the head and the events that were not fetched yet.
//
// Expected errors: ptrace.ErrUnsupported for a ring that is not as the kernel made it.
func (r *aioRing) read() (*image.AIORing, error) {
	header, le := make([]byte, aioEventSize), binary.LittleEndian
	if err := r.f.ReadMem(r.Start, header); err != nil {
		return nil, err
	}
	slots, head, tail := le.Uint32(header[4:]), le.Uint32(header[aioHeadAt:]), le.Uint32(header[12:])
	if le.Uint32(header[16:]) != aioMagic || int(slots) != r.slots() || tail >= slots {
		return nil, ptrace.Unsupported(fmt.Sprintf("the ring of io_setup at %x was changed or partly unmapped", r.Start))
	}
	now := &image.AIORing{Head: head % slots}
	now.Events = make([]byte, (tail+slots-now.Head)%slots*aioEventSize)
	return now, r.transfer(now, r.f.ReadMem)
}

// transfer reads or writes the events of s, which may wrap around the end of the ring.
func (r *aioRing) transfer(s *image.AIORing, fn func(addr uint64, buf []byte) error) error {
	at := r.Start + uint64(s.Head+1)*aioEventSize
	for rest := s.Events; len(rest) > 0; at = r.Start + aioEventSize {
		n := min(len(rest), int(r.End-at))
		if err := fn(at, rest[:n]); err != nil {
			return err
		}
		rest = rest[n:]
	}
	return nil
}

// withOwn returns r.taken, followed by those among events that are not of probes.
func (r *aioRing) withOwn(events []byte) []byte {
	all := slices.Clip(r.taken)
	for e := range slices.Chunk(events, aioEventSize) {
		if binary.LittleEndian.Uint64(e[8:]) != r.probe {
			all = append(all, e...)
		}
	}
	return all
}

// empty fetches all events, and returns the slot of the next one.
func (r *aioRing) empty() (next int, err error) {
	now, err := r.read()
	if err != nil {
		return 0, err
	}
	next = (int(now.Head) + len(now.Events)/aioEventSize) % r.slots()
	if err := r.f.WriteMem(r.Start+aioHeadAt, binary.LittleEndian.AppendUint32(nil, uint32(next))); err != nil {
		return 0, err
	}
	r.taken = r.withOwn(now.Events)
	return next, nil
}

// withProbes prepares the ring for submit while fn runs.
func (r *aioRing) withProbes(ctx context.Context, fn func() error) (err error) {
	if r.cpus, err = kernel.PossibleCPUs(); err != nil {
		return err
	}
	b := r.f.Batch(r.f.Leader())
	fd := b.Call(unix.SYS_MEMFD_CREATE, b.String("probe"), unix.MFD_CLOEXEC)
	if err := b.Run(ctx); err != nil {
		return err
	}
	r.file = uint64(fd.Ret)
	err = fn()
	return errors.Join(err, r.f.Inject(context.WithoutCancel(ctx), unix.SYS_CLOSE, r.file))
}

// submit submits n probes, or as many as the context admits. The kernel hands out free slots to
// processors in batches, so the last ones can be had only on the processor that holds them.
func (r *aioRing) submit(ctx context.Context, n int) (done int, err error) {
	if done, err = r.submitOn(ctx, -1, n); done == n || err != nil {
		return done, err
	}
	before, err := r.affinity(ctx, nil)
	if err != nil {
		return done, err
	}
	for cpu := 0; cpu < r.cpus && done < n && err == nil; cpu++ {
		var more int
		more, err = r.submitOn(ctx, cpu, n-done)
		done += more
	}
	return done, errors.Join(err, r.unpin(context.WithoutCancel(ctx), before))
}

// submitOn is submit on one processor; -1 stands for the one that the thread is on.
func (r *aioRing) submitOn(ctx context.Context, cpu, n int) (done int, err error) {
	const pread, perCall = 0, 1024 // IOCB_CMD_PREAD; RHEL 8 has no IOCB_CMD_POLL
	b := r.f.Batch(r.f.Leader())
	r.probe = b.Words(0, 0, pread|r.file<<32, 0, 0, 0, 0, 0) // struct iocb
	list := b.Words(slices.Repeat([]uint64{r.probe}, min(n, perCall))...)
	pin := &ptrace.Call{}
	if cpu >= 0 {
		mask := make([]uint64, cpu/64+1)
		mask[cpu/64] = 1 << (cpu % 64)
		pin = b.Call(unix.SYS_SCHED_SETAFFINITY, 0, uint64(8*len(mask)), b.Words(mask...))
	}
	var calls []*ptrace.Call
	for ; n > 0; n -= perCall {
		calls = append(calls, b.Call(unix.SYS_IO_SUBMIT, r.Start, uint64(min(n, perCall)), list))
	}
	err = b.Run(ctx)
	if pin.Ret < 0 { // the processor is not permitted, so its slots are not found
		return 0, nil
	}
	for _, c := range calls {
		if done += int(max(c.Ret, 0)); ptrace.Errno(c.Ret) == unix.EAGAIN {
			return done, nil
		}
	}
	return done, err
}

// affinity sets the processors of the thread, unless set is nil, and returns those that it has then.
func (r *aioRing) affinity(ctx context.Context, set []uint64) ([]uint64, error) {
	size := 8 * ((r.cpus + 63) / 64)
	b := r.f.Batch(r.f.Leader())
	if set != nil {
		b.Call(unix.SYS_SCHED_SETAFFINITY, 0, uint64(8*len(set)), b.Words(set...))
	}
	now := b.Alloc(size)
	b.Call(unix.SYS_SCHED_GETAFFINITY, 0, uint64(size), now) //nolint:gosec // a length
	raw, err := b.Query(ctx, now, size)
	return wordsOf(raw), err
}

// unpin gives the thread its processors back. Since Linux 6.2 a mask that was set stays as a limit
// when the cpuset grows, so the old one is set only if the cpuset alone does not lead to it.
func (r *aioRing) unpin(ctx context.Context, before []uint64) error {
	now, err := r.affinity(ctx, slices.Repeat([]uint64{^uint64(0)}, len(before)))
	if err != nil || !slices.Equal(now, before) {
		_, err = r.affinity(ctx, before)
	}
	return err
}

var errAIOFull = errors.New("the kernel admits no more requests")

// turn empties the ring and advances it until the next event goes into slot head.
func (r *aioRing) turn(ctx context.Context, head int) error {
	for {
		next, err := r.empty()
		if err != nil || next == head {
			return err
		}
		done, err := r.submit(ctx, min((head+r.slots()-next)%r.slots(), r.slots()/4))
		if err != nil {
			return err
		}
		if done == 0 {
			return errAIOFull
		}
	}
}

// put leaves the events of r.taken in the ring, from slot head on. Requests of the program may
// complete meanwhile; their events follow.
func (r *aioRing) put(ctx context.Context, head uint32) error {
	if err := r.turn(ctx, int(head)); err != nil {
		return err
	}
	if _, err := r.submit(ctx, len(r.taken)/aioEventSize); err != nil {
		return err
	}
	now, err := r.read()
	if err != nil {
		return err
	}
	all := r.withOwn(now.Events)
	if len(all) != len(now.Events) {
		return errAIOFull
	}
	if err := r.transfer(&image.AIORing{Head: head, Events: all}, r.f.WriteMem); err != nil {
		return err
	}
	r.taken = nil
	return nil
}

// capacity is how many requests and unfetched events the context admits: all slots but one, in whole
// batches. Source: fs/aio.c, ioctx_alloc.
func (r *aioRing) capacity() int {
	n := r.slots() - 1
	return n - n%max(1, n/(4*r.cpus))
}

// idle reports whether no request is in flight, and leaves the ring as it was. The kernel does not
// tell, but each request holds a slot: none is in flight if probes can take all slots.
func (r *aioRing) idle(ctx context.Context) (idle bool, err error) {
	before, err := r.read()
	if err != nil {
		return false, err
	}
	ctx = context.WithoutCancel(ctx) // the program's events have to go back
	err = r.withProbes(ctx, func() error {
		if _, err := r.empty(); err != nil {
			return err
		}
		done, err := r.submit(ctx, r.capacity())
		idle = done == r.capacity()
		return errors.Join(err, r.putOrKill(ctx, before.Head))
	})
	return idle, err
}

// putOrKill is put for a process that may go on. It must not go on with our events in its ring, or
// without its own.
func (r *aioRing) putOrKill(ctx context.Context, head uint32) error {
	first := r.put(ctx, head)
	if first == nil || r.put(ctx, head) == nil {
		return first
	}
	return errors.Join(fmt.Errorf("its events cannot be put back, so it is ended: %w", first), unix.Kill(r.f.PID, unix.SIGKILL))
}

package process

import (
	"context"
	"errors"
	"fmt"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/process/ptrace"
)

// aioWait is how long requests in flight may take to complete while their process is frozen.
const aioWait = time.Second

// aioRings returns the rings of io_setup(2) that f has mapped.
func aioRings(f *ptrace.Frozen) (rings []*aioRing, err error) {
	maps, err := f.Maps()
	for _, m := range maps {
		if m.Path == procfs.AIOPath {
			rings = append(rings, &aioRing{f: f, Range: m.Range})
		}
	}
	return rings, err
}

// AwaitAIO waits until a frozen process has no request of io_submit(2) in flight. Until then the
// kernel may change its memory, its files and its eventfds.
//
// Expected errors: ptrace.ErrUnsupported when requests stay in flight, or a ring is not the process'
// own; those of ptrace.Batch.Run.
func AwaitAIO(ctx context.Context, f *ptrace.Frozen) error {
	rings, err := aioRings(f)
	if err != nil {
		return err
	}
	end := time.Now().Add(aioWait)
	for _, r := range rings {
		if err := r.await(ctx, end); err != nil {
			return err
		}
	}
	return nil
}

func (r *aioRing) await(ctx context.Context, end time.Time) error {
	b := r.f.Batch(r.f.Leader())
	known := b.Call(unix.SYS_IO_SUBMIT, r.Start, 0, 0)
	if err := b.Run(ctx); ptrace.Errno(known.Ret) == unix.EINVAL {
		return ptrace.Unsupported(fmt.Sprintf("it has inherited the ring of io_setup at %x, without its context", r.Start))
	} else if err != nil {
		return err
	}
	for pause := time.Millisecond; ; pause *= 2 {
		last := time.Now().After(end)
		if idle, err := r.idle(ctx); idle || err != nil {
			return err
		}
		if last {
			return ptrace.Unsupported(fmt.Sprintf("requests of io_submit stay in flight in context %x, or were made on a processor that it may no longer use", r.Start))
		}
		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-time.After(pause):
		}
	}
}

// LookAIO reads the rings among maps, after AwaitAIO.
//
// Expected errors: ptrace.ErrUnsupported for a ring that the program has changed.
func LookAIO(f *ptrace.Frozen, maps []image.Mapping) (err error) {
	for i := 0; i < len(maps) && err == nil; i++ {
		if v := &maps[i]; v.Kind == image.MapAIO {
			v.AIO, err = (&aioRing{f: f, Range: kernel.Range{Start: v.Start, End: v.End}}).read()
		}
	}
	return err
}

// EndAIO destroys all contexts of f. That cancels their requests or waits for them, so that none
// writes to memory or a file that is restored. Source: io_destroy(2).
//
// Expected errors: those of reading /proc, and of ptrace.Batch.Run.
func EndAIO(ctx context.Context, f *ptrace.Frozen) error {
	if !kernel.AIOInUse() {
		return nil
	}
	rings, err := aioRings(f)
	if err != nil || len(rings) == 0 {
		return err
	}
	b := f.Batch(f.Leader())
	for _, r := range rings {
		b.Call(unix.SYS_IO_DESTROY, r.Start)
	}
	calls := b.Calls()
	if err := b.RunAll(ctx); err != nil {
		return err
	}
	for _, c := range calls {
		if ptrace.Errno(c.Ret) != unix.EINVAL { // an inherited ring has no context
			err = errors.Join(err, c.Err())
		}
	}
	return err
}

// makeAIO makes the contexts of want. Until now anonymous memory has kept the places of their rings.
func makeAIO(ctx context.Context, f *ptrace.Frozen, want *image.Process) error {
	for i := range want.Maps {
		if v := &want.Maps[i]; v.Kind == image.MapAIO {
			r := &aioRing{f: f, Range: kernel.Range{Start: v.Start, End: v.End}}
			if err := r.make(ctx, v.AIO); err != nil {
				return fmt.Errorf("context %x of io_setup: %w", v.Start, err)
			}
		}
	}
	return nil
}

// make creates the context and moves its ring into place, which gives it its old id.
//
// Expected errors: EAGAIN (fs.aio-max-nr); image.ErrMismatch.
func (r *aioRing) make(ctx context.Context, want *image.AIORing) error {
	if want == nil || int(want.Head) >= r.slots() || len(want.Events)%aioEventSize != 0 {
		return image.ErrCorrupt
	}
	// The kernel gives 2n+2 slots for n requests, and fills the last page. The least n that leads to
	// this length takes no more of fs.aio-max-nr than the program did.
	n := max(1, (r.slots()-image.PageSize/aioEventSize)/2)
	b := r.f.Batch(r.f.Leader())
	id := b.Alloc(8)
	b.Call(unix.SYS_IO_SETUP, uint64(n), id)
	raw, err := b.Query(ctx, id, 8)
	if err != nil {
		return err
	}
	at := wordsOf(raw)[0]
	if raw, err = b.Read(at, 8); err != nil {
		return err
	}
	if slots := int(wordsOf(raw)[0] >> 32); slots != r.slots() {
		return fmt.Errorf("%w: it had %d slots, and a machine with this many processors gives %d", image.ErrMismatch, r.slots(), slots)
	}
	b.Call(unix.SYS_MREMAP, at, r.Len(), r.Len(), unix.MREMAP_MAYMOVE|unix.MREMAP_FIXED, r.Start)
	if err := b.Run(ctx); err != nil {
		return err
	}
	r.taken = want.Events
	return r.withProbes(ctx, func() error { return r.put(ctx, want.Head) })
}

package ptrace

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
)

// The kernel does not report what it will add to a semaphore when a process ends (SEM_UNDO). But
// it refuses with ERANGE an operation that would take this adjustment out of the 16-bit range, and
// a list of operations is atomic. So a list that moves the adjustment and then cannot proceed
// changes nothing, and its error shows whether the adjustment is above or below a given number.
// Source: semop(2).
const (
	semUndo        = 0x1000
	semMax, semMin = 32767, -32768
	semsPerBatch   = 2048 // their lists fit into the data of a batch
)

// semOps is an array of struct sembuf for one semaphore. No operation waits.
type semOps struct {
	num int
	raw []byte
}

func (o *semOps) add(op int, flags uint16) {
	for _, v := range []uint16{uint16(o.num), uint16(int16(op)), flags | unix.IPC_NOWAIT} { //nolint:gosec // they have 16 bits
		o.raw = binary.LittleEndian.AppendUint16(o.raw, v)
	}
}

// moved returns operations that take a semaphore from its value to zero, and add by to
// its adjustment.
func moved(num, value, by int) *semOps {
	o := &semOps{num: num}
	o.add(-value, 0)
	for by != 0 {
		step := max(-semMax, min(by, semMax))
		if step > 0 {
			o.add(step, 0)
			o.add(-step, semUndo)
		} else {
			o.add(-step, semUndo)
			o.add(step, 0)
		}
		by -= step
	}
	return o
}

func (o *semOps) call(b *Batch, id int) *Call {
	return b.Call(unix.SYS_SEMOP, uint64(id), b.Bytes(o.raw), uint64(len(o.raw)/6)) //nolint:gosec // a number of the kernel's
}

// semSearch is the search for one adjustment, which is in [low, high].
type semSearch struct{ id, num, value, low, high int }

// overflows asks whether adding by takes the adjustment out of its range.
func (s *semSearch) overflows(b *Batch, by int) *Call {
	o := moved(s.num, s.value, by)
	o.add(1, 0)
	o.add(0, 0) // it is not zero: EAGAIN
	return o.call(b, s.id)
}

// overflowed reads the answer. A process that may not change a set has no adjustments there.
func overflowed(c *Call) (bool, error) {
	switch err := c.Err(); {
	case errors.Is(err, unix.ERANGE):
		return true, nil
	case errors.Is(err, unix.EAGAIN), errors.Is(err, unix.EACCES):
		return false, nil
	default:
		return false, fmt.Errorf("semaphores %d: adjustment: %w", c.Args[0], errors.Join(err, ErrUnsupported))
	}
}

// ReadSemUndo returns the adjustments of the process that are not zero, in the order of
// sets, which must have their present values. It changes nothing. That takes one batch
// when there are none, and 16 otherwise.
//
// Expected errors: those of Batch.Run.
func (f *Frozen) ReadSemUndo(ctx context.Context, sets []image.SysVSemaphores) ([]image.SemUndo, error) {
	var all []*semSearch
	for _, set := range sets {
		for num, v := range set.Values {
			all = append(all, &semSearch{id: set.ID, num: num, value: int(v)})
		}
	}
	var out []image.SemUndo
	for some := range slices.Chunk(all, semsPerBatch) {
		some, err := f.semSigns(ctx, some)
		for err == nil && slices.ContainsFunc(some, func(s *semSearch) bool { return s.low < s.high }) {
			err = f.semHalve(ctx, some)
		}
		if err != nil {
			return nil, err
		}
		for _, s := range some {
			out = append(out, image.SemUndo{ID: s.id, Num: s.num, Add: s.low})
		}
	}
	return out, nil
}

// semSigns returns the searches whose adjustment is not zero, with the range of its sign.
func (f *Frozen) semSigns(ctx context.Context, list []*semSearch) (found []*semSearch, err error) {
	b := f.Batch(f.Leader())
	calls := make([][2]*Call, len(list))
	for i, s := range list {
		calls[i] = [2]*Call{s.overflows(b, semMax), s.overflows(b, semMin)}
	}
	if err := b.RunAll(ctx); err != nil {
		return nil, err
	}
	for i, s := range list {
		positive, err := overflowed(calls[i][0])
		negative, err2 := overflowed(calls[i][1])
		switch {
		case err != nil || err2 != nil:
			return nil, errors.Join(err, err2)
		case positive:
			s.low, s.high = 1, semMax
		case negative:
			s.low, s.high = semMin, -1
		default:
			continue
		}
		found = append(found, s)
	}
	return found, nil
}

// semHalve halves the range of each search.
func (f *Frozen) semHalve(ctx context.Context, list []*semSearch) error {
	middle := func(s *semSearch) int { return (s.low + s.high) >> 1 }
	b := f.Batch(f.Leader())
	calls := make([]*Call, len(list))
	for i, s := range list {
		calls[i] = s.overflows(b, semMax-middle(s))
	}
	if err := b.RunAll(ctx); err != nil {
		return err
	}
	for i, s := range list {
		above, err := overflowed(calls[i])
		switch {
		case err != nil:
			return err
		case above:
			s.low = middle(s) + 1
		default:
			s.high = middle(s)
		}
	}
	return nil
}

// AddSemUndo adds u.Add to an adjustment of the process. The semaphore keeps its value, which the
// caller passes in.
//
// Expected errors: those of Batch.Run.
func (f *Frozen) AddSemUndo(ctx context.Context, u image.SemUndo, value int) error {
	o := moved(u.Num, value, u.Add)
	o.add(value, 0)
	b := f.Batch(f.Leader())
	o.call(b, u.ID)
	return b.Run(ctx)
}

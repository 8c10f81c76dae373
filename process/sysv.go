package process

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/process/ptrace"
)

// RestoreSysV turns have, the System V objects in the IPC namespace of f, into want: ids, keys,
// values and messages. Segments get no contents, and a segment that is to be removed with its last
// user stays until it has been mapped.
//
// Expected errors: those of the calls, with the object; EEXIST when an id is already taken.
func RestoreSysV(ctx context.Context, f *ptrace.Frozen, have, want *image.SysV) (err error) {
	defer func() { err = errors.Join(err, ptrace.EndNumbering(context.WithoutCancel(ctx), f)) }()
	return errors.Join(
		match(have.Segments, want.Segments, "segment", segmentID,
			func(s *image.SysVSegment) error {
				if s.Removed {
					return nil // the kernel removes it by itself
				}
				return f.RemoveSegment(ctx, s.ID)
			},
			func(s *image.SysVSegment) error { return f.MakeSegment(ctx, s) },
			func(now, s *image.SysVSegment) error {
				if now.Removed && !s.Removed {
					return errors.New("it was removed since the epoch, and is still mapped")
				}
				if s.Removed && !now.Removed {
					if err := f.RemoveSegment(ctx, s.ID); err != nil {
						return err
					}
				}
				return SetSegmentMode(ctx, f, s.ID, now.Mode, s.Mode)
			}),
		match(have.Semaphores, want.Semaphores, "semaphores", func(s *image.SysVSemaphores) (int, int32) { return s.ID, s.Key },
			func(s *image.SysVSemaphores) error { return f.RemoveSemaphores(ctx, s.ID) },
			func(s *image.SysVSemaphores) error { return f.MakeSemaphores(ctx, s) },
			func(now, s *image.SysVSemaphores) error {
				if slices.Equal(now.Values, s.Values) {
					return nil
				}
				return f.SetSemaphores(ctx, s)
			}),
		match(have.Queues, want.Queues, "message queue", func(q *image.SysVQueue) (int, int32) { return q.ID, q.Key },
			func(q *image.SysVQueue) error { return f.RemoveQueue(ctx, q.ID) },
			func(q *image.SysVQueue) error { return f.MakeQueue(ctx, q) },
			func(_, q *image.SysVQueue) error { return f.SetQueue(ctx, q) }))
}

// Attachable are the permissions that a segment has while it is restored: its own may allow less than its
// attachments do.
const Attachable = 0o600

// ProvideSegment makes segment s Attachable. If it has been destroyed, it is recreated without its contents, and a
// newer one with its key is removed.
//
// Expected errors: those of RestoreSysV.
func ProvideSegment(ctx context.Context, f *ptrace.Frozen, s image.SysVSegment) error {
	live, err := f.ReadSysV(ctx)
	if err != nil {
		return err
	}
	if i := slices.IndexFunc(live.Segments, func(now image.SysVSegment) bool { return now.ID == s.ID }); i >= 0 {
		return SetSegmentMode(ctx, f, s.ID, live.Segments[i].Mode, live.Segments[i].Mode|Attachable)
	}
	s.Mode |= Attachable
	rivals := slices.DeleteFunc(live.Segments, func(now image.SysVSegment) bool { return s.Key == 0 || now.Key != s.Key })
	return RestoreSysV(ctx, f, &image.SysV{Segments: rivals}, &image.SysV{Segments: []image.SysVSegment{s}})
}

// AttachSegment maps segment s for writing somewhere in f, whatever its permissions allow, and returns the address.
//
// Expected errors: those of ptrace.Batch.Run.
func AttachSegment(ctx context.Context, f *ptrace.Frozen, s *image.SysVSegment) (uint64, error) {
	var addr uint64
	err := SetSegmentMode(ctx, f, s.ID, s.Mode, s.Mode|Attachable)
	if err == nil {
		addr, err = f.Attach(ctx, s.ID)
	}
	undo := func() error { return SetSegmentMode(context.WithoutCancel(ctx), f, s.ID, s.Mode|Attachable, s.Mode) }
	if undo() == nil {
		return addr, err
	}
	undone := undo() // the program would see the other permissions
	if undone != nil && err == nil {
		err = f.Detach(context.WithoutCancel(ctx), addr)
	}
	return addr, errors.Join(undone, err)
}

// SetSegmentMode changes the permissions of a segment from have to want. Source: shmctl(2), IPC_SET.
//
// Expected errors: those of ptrace.Batch.Run.
func SetSegmentMode(ctx context.Context, f *ptrace.Frozen, id int, have, want uint32) error {
	const size, modeAt = 112, 20 // struct shmid64_ds
	if have == want {
		return nil
	}
	b := f.Batch(f.Leader())
	at := b.Alloc(size)
	b.Call(unix.SYS_SHMCTL, uint64(id), unix.IPC_STAT, at) //nolint:gosec // an id
	stat, err := b.Query(ctx, at, size)
	if err != nil {
		return err
	}
	binary.LittleEndian.PutUint32(stat[modeAt:], want)
	b.Call(unix.SYS_SHMCTL, uint64(id), unix.IPC_SET, b.Bytes(stat)) //nolint:gosec // an id
	return b.Run(ctx)
}

// RestoreSemUndo restores the undo adjustments of a process for the semaphores of v. Call it after
// RestoreSysV: setting values makes the kernel clear the adjustments of all processes.
//
// Expected errors: those of ptrace.Batch.Run.
func RestoreSemUndo(ctx context.Context, f *ptrace.Frozen, v *image.SysV, want *image.Process) error {
	if v == nil {
		return nil
	}
	for again := false; ; again = true {
		have, err := f.ReadSemUndo(ctx, v.Semaphores)
		if err != nil || slices.Equal(have, want.SemUndo) {
			return err
		}
		if again {
			return errors.New("what it has to undo of semaphores (SEM_UNDO) does not stay as it was set")
		}
		if err := changeSemUndo(ctx, f, v.Semaphores, have, want.SemUndo); err != nil {
			return err
		}
	}
}

func changeSemUndo(ctx context.Context, f *ptrace.Frozen, sets []image.SysVSemaphores, have, want []image.SemUndo) error {
	by := map[[2]int]int{}
	for _, u := range have {
		by[[2]int{u.ID, u.Num}] -= u.Add
	}
	for _, u := range want {
		by[[2]int{u.ID, u.Num}] += u.Add
	}
	for _, set := range sets {
		for num, value := range set.Values {
			u := image.SemUndo{ID: set.ID, Num: num, Add: by[[2]int{set.ID, num}]}
			if u.Add == 0 {
				continue
			}
			if err := f.AddSemUndo(ctx, u, int(value)); err != nil {
				return fmt.Errorf("system V semaphores %d: SEM_UNDO: %w", set.ID, err)
			}
		}
	}
	return nil
}

func segmentID(s *image.SysVSegment) (int, int32) { return s.ID, s.Key }

// match removes what is not wanted, makes what is not there and changes the rest.
func match[T any](have, want []T, kind string, id func(*T) (int, int32), remove, create func(*T) error, set func(now, want *T) error) error {
	find := func(list []T, n int) *T {
		for i := range list {
			if k, _ := id(&list[i]); k == n {
				return &list[i]
			}
		}
		return nil
	}
	named := func(x *T, err error) error {
		if err == nil {
			return nil
		}
		n, key := id(x)
		return fmt.Errorf("system V %s %d (key %#x): %w", kind, n, key, err)
	}
	for i := range have {
		if n, _ := id(&have[i]); find(want, n) == nil {
			if err := remove(&have[i]); err != nil {
				return named(&have[i], err)
			}
		}
	}
	number := func(x T) int { n, _ := id(&x); return n }
	want = slices.SortedFunc(slices.Values(want), func(a, b T) int { return number(a) - number(b) }) // as the kernel gives them out
	for i := range want {
		n, _ := id(&want[i])
		err := error(nil)
		if now := find(have, n); now != nil {
			err = set(now, &want[i])
		} else {
			err = create(&want[i])
		}
		if err != nil {
			return named(&want[i], err)
		}
	}
	return nil
}

// RemoveSysV removes the objects of v, skipping those that were never made or are being removed.
func RemoveSysV(ctx context.Context, f *ptrace.Frozen, v *image.SysV) error {
	var errs []error
	gone := func(err error) {
		if !errors.Is(err, unix.EINVAL) && !errors.Is(err, unix.EIDRM) {
			errs = append(errs, err)
		}
	}
	for _, s := range v.Segments {
		gone(f.RemoveSegment(ctx, s.ID))
	}
	for _, s := range v.Semaphores {
		gone(f.RemoveSemaphores(ctx, s.ID))
	}
	for _, q := range v.Queues {
		gone(f.RemoveQueue(ctx, q.ID))
	}
	return errors.Join(errs...)
}

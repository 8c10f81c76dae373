package rollback

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/pause/internal/tree"
	"github.com/lampause/lampause/process"
)

// endAgain recreates the zombies of the epoch that the process has reaped since then. forget reaps them
// again, and is valid after an error too.
func endAgain(ctx context.Context, q *tree.Process, ended []image.Zombie) (forget func(context.Context) error, err error) {
	var made []int
	forget = func(context.Context) error { return nil }
	have, err := process.Zombies(q.PID)
	if err != nil {
		return forget, err
	}
	missing := without(ended, have)
	if len(missing) == 0 {
		return forget, nil
	}
	st, err := procfs.ReadStatus(q.PID)
	if err != nil {
		return forget, err
	}
	restore, err := keepEnded(ctx, q)
	if err != nil {
		return forget, err
	}
	for _, z := range missing {
		if err = q.Frozen.CloneEnded(ctx, z); err != nil {
			break
		}
		made = append(made, z.PID)
	}
	forget = func(ctx context.Context) error {
		var err error
		for _, pid := range made {
			err = errors.Join(err, q.Frozen.Reap(ctx, pid))
		}
		if st.ShdPnd&sigChildBit != 0 {
			return err
		}
		b := q.Frozen.Batch(q.Frozen.Leader()) // the end of each sent a SIGCHLD
		b.Call(unix.SYS_RT_SIGTIMEDWAIT, b.Words(sigChildBit), 0, b.Words(0, 0), 8)
		return errors.Join(err, b.RunAll(ctx))
	}
	return forget, errors.Join(err, restore(context.WithoutCancel(ctx)))
}

const sigChildBit = 1 << (unix.SIGCHLD - 1)

// keepEnded makes exited children remain as zombies, which they do not while the process ignores SIGCHLD. It
// changes the signal action only in that case, because the change may drop a pending signal.
func keepEnded(ctx context.Context, q *tree.Process) (restore func(context.Context) error, err error) {
	const ignored, noWait = 1, 2 // SIG_IGN, SA_NOCLDWAIT
	b := q.Frozen.Batch(q.Frozen.Leader())
	old := b.Alloc(32)
	b.Call(unix.SYS_RT_SIGACTION, uint64(unix.SIGCHLD), 0, old, 8)
	action, err := b.Query(ctx, old, 32) // handler, flags, restorer, mask
	if err != nil {
		return nil, err
	}
	keeps := slices.Clone(action)
	keeps[8] &^= noWait
	if binary.LittleEndian.Uint64(action) == ignored {
		keeps[0] = 0
	}
	set := func(ctx context.Context, a []byte) error {
		if bytes.Equal(keeps, action) {
			return nil
		}
		b := q.Frozen.Batch(q.Frozen.Leader())
		b.Call(unix.SYS_RT_SIGACTION, uint64(unix.SIGCHLD), b.Bytes(a), 0, 8)
		return b.Run(ctx)
	}
	return func(ctx context.Context) error { return set(ctx, action) }, set(ctx, keeps)
}

// without returns the children of list that are not in other.
func without(list, other []image.Zombie) []image.Zombie {
	return slices.DeleteFunc(slices.Clone(list), func(z image.Zombie) bool {
		return slices.ContainsFunc(other, func(o image.Zombie) bool { return o.PID == z.PID })
	})
}

// forgetEnded has the processes reap the zombies that the epoch does not have.
func (rb *Rollback) forgetEnded(ctx context.Context) error {
	for _, c := range rb.snap.Procs {
		q := rb.group.Known(c.PID)
		have, err := process.Zombies(q.PID)
		if err != nil {
			return err
		}
		for _, z := range without(have, c.Image.Zombies) {
			if err := q.Frozen.Reap(ctx, z.PID); err != nil {
				return err
			}
		}
	}
	return nil
}

// endStrangers ends processes that were forked after the epoch, and has their parents reap them.
func (rb *Rollback) endStrangers(ctx context.Context) error {
	known := map[int]bool{}
	for _, c := range rb.snap.Procs {
		known[c.PID] = true
	}
	for _, q := range slices.Backward(rb.group.List()) { // children before parents
		if known[q.PID] || q.Frozen == nil {
			continue
		}
		st, err := procfs.ReadStatus(q.PID)
		if err != nil {
			return err
		}
		if err := q.Frozen.Kill(); err != nil {
			return err
		}
		parent := rb.group.Known(q.Parent)
		rb.group.Forget(q)
		if parent == nil || parent.Frozen == nil || !known[parent.PID] {
			continue
		}
		if err := parent.Frozen.Reap(ctx, st.Inner()); err != nil {
			return err
		}
	}
	return nil
}

// endAllAgain recreates the zombies of the epoch that have been reaped since; only trying shows whether
// that is permitted. If it fails for a rank, the rank is lost and all new zombies are reaped again. The
// returned error is from that reaping.
func (rb *Rollback) endAllAgain(ctx context.Context) (err error) {
	var undo []func(context.Context) error
	for _, c := range rb.snap.Procs {
		zombies := slices.Clone(c.Image.Zombies)
		for i := range zombies { // the parent is not back in its group yet
			zombies[i].Group = cmp.Or(zombies[i].Group, c.Image.PGID)
		}
		forget, why := endAgain(ctx, rb.group.Known(c.PID), zombies)
		undo = append(undo, forget)
		if why == nil {
			continue
		}
		rb.lost.add(c.Rank, fmt.Errorf("process %d has waited for a child since: %w", c.PID, why))
		for _, fn := range undo {
			err = errors.Join(err, fn(context.WithoutCancel(ctx)))
		}
		return err
	}
	return nil
}

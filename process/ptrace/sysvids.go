package ptrace

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"

	"golang.org/x/sys/unix"
)

// A new System V object gets the id that was written to a file like shm_next_id. Without kernel.IPCNextID only root may
// write that, so objects are made and removed until the id comes up. An id is a round and an index. The kernel gives out
// the free indexes in turn, up to 64 or one and a half times as many as are in use, and then begins the next round. So
// within the wanted round, placeholders stay. Source: proc_sys_kernel(5); ipc_idr_alloc in ipc/util.c.

// ipcRound is the difference between the ids of one index in two successive rounds.
const ipcRound = 1 << 15

// ipcKind has the calls for one kind of object.
type ipcKind struct {
	nextID       string // file
	control      uint64
	info, stat   uint64    // commands of control
	remove       [2]uint64 // the arguments of control after the id
	placeholding func(b *Batch) *Call
}

func segments() ipcKind {
	return ipcKind{"shm_next_id", unix.SYS_SHMCTL, shmInfo, shmStat, [2]uint64{unix.IPC_RMID}, func(b *Batch) *Call {
		return b.Call(unix.SYS_SHMGET, unix.IPC_PRIVATE, 1, 0)
	}}
}

func semaphoreSets() ipcKind {
	return ipcKind{"sem_next_id", unix.SYS_SEMCTL, semInfo, semStat, [2]uint64{0, unix.IPC_RMID}, func(b *Batch) *Call {
		return b.Call(unix.SYS_SEMGET, unix.IPC_PRIVATE, 1, 0)
	}}
}

func queues() ipcKind {
	return ipcKind{"msg_next_id", unix.SYS_MSGCTL, msgInfo, msgStat, [2]uint64{unix.IPC_RMID}, func(b *Batch) *Call {
		return b.Call(unix.SYS_MSGGET, unix.IPC_PRIVATE, 0)
	}}
}

// ipcIDs is how far the ids of one kind have been counted.
type ipcIDs struct {
	ipcKind
	last         int          // given out; -1 if that is not known
	taken        map[int]bool // indexes, but for those of placeholders
	placeholders []int
}

// numbered has get make an object with the given id. Objects are made in the order of their ids, and EndNumbering follows.
func numbered(ctx context.Context, f *Frozen, kind ipcKind, id int, get func(b *Batch) *Call) error {
	denied := f.setNextIPC(ctx, kind.nextID, id)
	if denied != nil && !errors.Is(denied, os.ErrPermission) {
		return denied
	}
	var got int
	var err error
	if denied == nil || f.inOurs("ipc") {
		got, err = attempt(ctx, f, kind, id, get)
	} else {
		got, err = countUp(ctx, f, kind, id, get)
	}
	if err == nil && got != id {
		err = fmt.Errorf("it got the number %d, want %d: %w", got, id, cmp.Or(denied, error(unix.EEXIST)))
	}
	return err
}

// attempt makes an object, and returns its id. The object stays only if that is the wanted one.
func attempt(ctx context.Context, f *Frozen, kind ipcKind, id int, get func(b *Batch) *Call) (int, error) {
	b := f.Batch(f.Leader())
	made := get(b)
	err := b.Run(ctx)
	switch {
	case err != nil && !made.Done: // it may or may not have been made; no other object has the id
		if rerr := kind.drop(ctx, f, id); !errors.Is(rerr, unix.EINVAL) {
			err = errors.Join(err, rerr)
		}
	case made.Err() == nil && (err != nil || made.Ret != int64(id)):
		err = errors.Join(err, kind.drop(ctx, f, int(made.Ret)))
	}
	return int(made.Ret), err
}

func (k ipcKind) drop(ctx context.Context, f *Frozen, ids ...int) error {
	b := f.Batch(f.Leader())
	for _, id := range ids {
		b.Call(k.control, uint64(id), k.remove[0], k.remove[1]) //nolint:gosec // an id
	}
	return b.Run(ctx)
}

// countUp repeats attempt until the ids have reached the wanted one.
func countUp(ctx context.Context, f *Frozen, kind ipcKind, id int, get func(b *Batch) *Call) (int, error) {
	ids, err := idsOf(ctx, f, kind)
	if err == nil && ids.last/ipcRound < id/ipcRound {
		err = ids.dropPlaceholders(ctx, f)
	}
	for err == nil && ids.last < id {
		before := ids.last
		if ids.hasFreeBefore(id) {
			b := f.Batch(f.Leader())
			made := kind.placeholding(b)
			if err = b.Run(ctx); made.Err() == nil {
				ids.last = int(made.Ret)
				ids.placeholders = append(ids.placeholders, ids.last)
			}
		} else if ids.last, err = attempt(ctx, f, kind, id, get); err == nil && ids.last == id {
			ids.taken[id%ipcRound] = true
			return id, nil
		}
		if err = cmp.Or(err, ctx.Err()); ids.last <= before { // the rounds have begun again
			break
		}
	}
	if err == nil {
		err = fmt.Errorf("this kernel has given out the number %d before, and only root may choose it again: %w", id, os.ErrPermission)
	}
	return ids.last, err
}

// idsOf returns what f has counted of a kind. It is not nil.
func idsOf(ctx context.Context, f *Frozen, kind ipcKind) (*ipcIDs, error) {
	if ids := f.ids[kind.control]; ids != nil {
		return ids, nil
	}
	if f.ids == nil {
		f.ids = map[uint64]*ipcIDs{}
	}
	ids := &ipcIDs{ipcKind: kind, last: -1, taken: map[int]bool{}}
	f.ids[kind.control] = ids
	return ids, f.eachIPC(ctx, kind.control, kind.info, kind.stat, kind.control == unix.SYS_SEMCTL, func(id int, _ []byte) error {
		ids.taken[id%ipcRound] = true
		return nil
	})
}

// hasFreeBefore reports whether the next object is sure to get a lower id than the given one, in its round.
func (ids *ipcIDs) hasFreeBefore(id int) bool {
	if ids.last < 0 || ids.last/ipcRound != id/ipcRound {
		return false
	}
	for next := ids.last + 1; next < id; next++ {
		if !ids.taken[next%ipcRound] {
			return true
		}
	}
	return false
}

func (ids *ipcIDs) dropPlaceholders(ctx context.Context, f *Frozen) error {
	all := ids.placeholders
	ids.placeholders = nil
	return ids.drop(ctx, f, all...)
}

// EndNumbering removes the placeholders that f has made on the way to the ids of new System V objects.
//
// Expected errors: those of Batch.Run.
func EndNumbering(ctx context.Context, f *Frozen) (err error) {
	for _, ids := range f.ids {
		err = errors.Join(err, ids.dropPlaceholders(ctx, f))
	}
	f.ids = nil
	return err
}

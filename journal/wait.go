package journal

import (
	"context"
	"errors"
	"math/rand/v2"
	"os"
	"time"

	"golang.org/x/sys/unix"
)

// errHeld says that a node has a lock for longer than any change takes. A file server may
// keep the locks of a lost node for minutes, or for ever.
var errHeld = errors.New("another node holds the lock")

// standStill waits until no call is in progress, and blocks new calls until goOn is called.
func (j *Journal) standStill() (goOn func()) {
	j.stands.Add(1)
	j.mu.Lock()
	return func() {
		j.mu.Unlock()
		j.stands.Add(-1)
	}
}

// acquire locks a file for its open file description. The timeout is shorter while the job is frozen.
//
// Locks are not fair, so a busy node may win the lock again and again. Each lock has its own
// length, which distinguishes a busy node from a lost one: the timeout applies to a single lock.
//
// Expected errors: errHeld; those of a file system without locks.
func (j *Journal) acquire(f *os.File, most time.Duration) error {
	begin, holder := time.Now(), int64(0)
	looked := begin
	for pause := 100 * time.Microsecond; ; pause = min(2*pause, 20*time.Millisecond) {
		err := lockBytes(f, unix.F_WRLCK, 1+rand.Int64N(1<<30)) //nolint:gosec // no secret
		if err != unix.EAGAIN && err != unix.EACCES {
			return err
		}
		left := most
		if j.stands.Load() > 0 {
			left /= 10
		}
		if left > 0 && time.Since(looked) >= left/10 {
			was := holder
			if looked, holder = time.Now(), lockedBytes(f); holder != was {
				begin = looked
			}
		}
		if time.Since(begin) >= left {
			return errHeld
		}
		time.Sleep(pause)
	}
}

// keepRenewing lengthens a lock of acquire at intervals, until stop is called. So nodes that wait for it do not
// take a long task for a lost node.
func keepRenewing(f *os.File, every time.Duration) (stop func()) {
	stopped := make(chan struct{})
	go func() {
		for length := int64(1<<30 + 1); ; length++ {
			select {
			case <-stopped:
				return
			case <-time.After(every):
				_ = lockBytes(f, unix.F_WRLCK, length) // else they stop waiting, as without locks
			}
		}
	}()
	return func() { stopped <- struct{}{} }
}

// acquireDraft locks an unfinished copy. Its writer counts as alive as long as the copy grows.
func (j *Journal) acquireDraft(f *os.File, wait bool) error {
	if !wait {
		return j.acquire(f, 0)
	}
	for {
		was, _ := fresh(int(f.Fd()), "")
		err := j.acquire(f, j.patience)
		if err != errHeld {
			return err
		}
		if is, err := fresh(int(f.Fd()), ""); err != nil || is.Size == was.Size && is.Blocks == was.Blocks {
			return errHeld
		}
	}
}

// acquire locks the epoch for one change. When a lost node holds the lock, changes go on
// without it until the next epoch, which has another one.
func (e *epoch) acquire() error {
	most := e.v.j.patience
	if e.held {
		most = 0
	}
	err := e.v.j.acquire(e.lock, most)
	if err == errHeld && !e.held {
		e.v.advise(e.v.place.path + ": a node that seems to be lost holds the lock: files that several nodes change at the same moment may not go back")
	}
	e.held = err == errHeld
	return err
}

// wait polls done for a few seconds.
func wait(ctx context.Context, done func() bool) {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	tick := time.NewTicker(time.Millisecond)
	defer tick.Stop()
	for !done() {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
	}
}

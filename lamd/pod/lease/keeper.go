package lease

import (
	"cmp"
	"context"
	"os"
	"sync"
	"time"
)

// Keeper keeps the lease of a pod. Safe for concurrent use.
type Keeper struct {
	wake chan struct{}

	mu     sync.Mutex // guards below
	state  state
	due    []Action      // not yet carried out
	alarm  *os.File      // nil before Alarm
	ticked time.Duration // Now at the last tick
}

// alarmAfter is how long after the end of a lease its alarm goes off: time for Run to act
// first, and less than the margin that a leader adds to the lease.
const alarmAfter = 100 * time.Millisecond

// Orphan is how long a pod waits for its cluster unless it is told otherwise: longer
// than it takes to replace a switch, or to boot a machine.
const Orphan = 10 * time.Minute

// New returns the keeper of a lease that is valid for ttl from now; with ttl 0 it never expires.
// orphan is how long the pod waits for a renewal after the lease has run out; 0 means Orphan.
func New(ttl, orphan time.Duration) *Keeper {
	return &Keeper{wake: make(chan struct{}, 1), state: newState(Now(), ttl, cmp.Or(orphan, Orphan))}
}

// Begin starts the initial lease of a keeper that was made with ttl 0.
func (k *Keeper) Begin(ttl time.Duration) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.state = newState(Now(), ttl, k.state.orphan)
	select {
	case k.wake <- struct{}{}:
	default:
	}
	if k.alarm == nil || ttl == 0 {
		return nil
	}
	return setTimerFile(k.alarm, k.state.deadline+alarmAfter)
}

// Renew applies a renewal that was requested at sent (a value of Now) and is valid for ttl from
// then.
func (k *Keeper) Renew(sent, ttl time.Duration) {
	k.mu.Lock()
	defer k.mu.Unlock()
	var a Action
	old := k.state
	k.state, a = old.renew(Now(), sent, ttl)
	if k.alarm != nil && k.state.deadline != old.deadline {
		_ = setTimerFile(k.alarm, k.state.deadline+alarmAfter) // cannot fail: the same call succeeded in Alarm
		if a == Nothing && Now() >= old.deadline+alarmAfter {
			k.due = append(k.due, Freeze, Thaw) // the alarm went off before Run could act
		}
	}
	if a != Nothing {
		k.due = append(k.due, a)
	}
	select {
	case k.wake <- struct{}{}:
	default:
	}
}

// Alarm returns a timerfd(2) that fires soon after the lease has run out, whatever this process is
// doing. A process that stops the ranks on this alarm need not continue them: a renewal is followed
// by a Thaw. Alarm is called once, and the Keeper keeps ownership of the file.
func (k *Keeper) Alarm() (*os.File, error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	alarm, err := newTimerFile()
	if k.alarm = alarm; err != nil || k.state.ttl == 0 {
		return alarm, err
	}
	return alarm, setTimerFile(alarm, k.state.deadline+alarmAfter)
}

// Valid reports whether ranks may begin to replace others: the lease was granted and has not run
// out. The initial lease does not count, as a deposed leader may have ordered the start.
func (k *Keeper) Valid() bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.state.ttl == 0 || k.state.phase == held && k.state.asked && Now() < k.state.deadline
}

// Overdue reports whether the lease ran out so long ago that the leader is about to count on it.
func (k *Keeper) Overdue() bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.state.ttl != 0 && Now() >= k.state.deadline+alarmAfter
}

// Run has apply carry out what the lease demands, one action after the other,
// until ctx ends or apply fails; it returns that error.
func (k *Keeper) Run(ctx context.Context, apply func(context.Context, Action) error) error {
	t, err := newTimer()
	if err != nil {
		return err
	}
	defer t.close()
	for wait := time.Duration(0); ; {
		if err := t.set(wait); err != nil {
			return err
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-k.wake:
		case <-t.c:
		}
		var due []Action
		due, wait = k.tick()
		for _, a := range due {
			if err := apply(ctx, a); err != nil {
				return err
			}
			wait = 0 // it took time
		}
	}
}

// tick returns the actions that are due and how long to sleep.
func (k *Keeper) tick() ([]Action, time.Duration) {
	k.mu.Lock()
	defer k.mu.Unlock()
	now := Now()
	var a Action
	k.state, a = k.state.excuse(now - k.ticked).tick(now)
	k.ticked = now
	due := k.due
	if a != Nothing {
		due = append(due, a)
	}
	k.due = nil
	at, on := k.state.next()
	if !on {
		return due, time.Hour
	}
	return due, min(max(at-now, 0), tickEvery)
}

package lease

import (
	"context"
	"errors"
	"testing"
	"time"
)

// A keeper tells of the end of its lease, of a renewal that came late, and of the
// end of the pod; what fails then is what Run returns.
func TestKeeper(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
	defer cancel()
	k := New(10*time.Millisecond, 50*time.Millisecond)
	var story []Action
	ended := errors.New("the pod has ended")
	err := k.Run(ctx, func(_ context.Context, a Action) error {
		if a != Thaw && k.Valid() {
			t.Errorf("action %d, and the ranks may compute", a)
		}
		story = append(story, a)
		switch {
		case a == End:
			return ended
		case len(story) == 1:
			k.Renew(Now(), time.Second)
		}
		return nil
	})
	if !errors.Is(err, ended) || len(story) != 4 || story[0] != Freeze || story[1] != Thaw || story[2] != Freeze {
		t.Errorf("%v, then %v", story, err)
	}
}

// The lease of the start gives nobody the right to stand in for others: who ordered the
// start may lead no more. A shorter one that was granted does.
func TestLeaseOfTheStart(t *testing.T) {
	k := New(time.Hour, 0)
	if k.Valid() {
		t.Error("nobody has granted a lease")
	}
	k.Renew(Now()-2*time.Minute, time.Minute) // had run out on its way
	if k.Valid() {
		t.Error("a lease that is over counts")
	}
	if k.Renew(Now(), time.Minute); !k.Valid() {
		t.Error("a lease that was granted does not count")
	}
	if k.state.deadline > Now()+time.Minute {
		t.Error("the ranks may compute for longer than was granted")
	}
}

func TestKeeperWithoutLease(t *testing.T) {
	k := New(0, 0)
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error, 1)
	go func() {
		done <- k.Run(ctx, func(context.Context, Action) error { return errors.New("there is nothing to do") })
	}()
	k.Renew(Now(), time.Nanosecond)
	if !k.Valid() {
		t.Error("the ranks may not compute")
	}
	cancel()
	if err := <-done; !errors.Is(err, context.Canceled) {
		t.Error(err)
	}
}

// The lease runs out while a Thaw is carried out. The keeper slept for as long as the lease had lasted before.
func TestLeaseEndsDuringAnAction(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
	defer cancel()
	k := New(time.Nanosecond, 0)
	thawed, again := false, errors.New("frozen again")
	err := k.Run(ctx, func(_ context.Context, a Action) error {
		switch {
		case a == Thaw:
			k.mu.Lock()
			defer k.mu.Unlock()
			thawed, k.state.deadline = true, Now() // as if this had taken the whole hour
		case thawed:
			return again
		default:
			k.Renew(Now(), time.Hour)
		}
		return nil
	})
	if !errors.Is(err, again) {
		t.Errorf("the ranks run on without a lease: %v", err)
	}
}

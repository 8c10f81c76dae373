package podengine

import (
	"context"
	"errors"
	"testing"

	"github.com/lampause/lampause/internal/api/podapi"
)

// busy starts work on a standby that lasts until it is cancelled.
func busy(t *testing.T, s *Standby, carrying bool) (context.Context, <-chan error) {
	begun, ended := make(chan context.Context), make(chan error, 1)
	go func() {
		ended <- s.work(t.Context(), carrying, func(ctx context.Context) error {
			begun <- ctx
			<-ctx.Done()
			return ctx.Err()
		})
	}()
	return <-begun, ended
}

func TestStandbyGivesWayWhenMemoryIsShort(t *testing.T) {
	s, left := newStandby(&Config{Pod: podapi.PodSpec{Standby: true}}, nil), int64(100)
	s.free = func() (int64, int64, error) { return left, 1000, nil }
	s.needs.Store(100)
	reading, ended := busy(t, s, false)
	if s.relieve(t.Context()); reading.Err() != nil {
		t.Fatal("it gave way with enough memory left")
	}
	left--
	s.relieve(t.Context())
	if err := <-ended; !errors.Is(err, context.Canceled) || s.needs.Load() != 0 {
		t.Errorf("%v, and it still needs %d", err, s.needs.Load())
	}
}

// A recovery waits for an image that is being read, but not for pages from a node that may be dead.
func TestCallEndsOnlyATransfer(t *testing.T) {
	for _, carrying := range []bool{false, true} {
		s := newStandby(&Config{Pod: podapi.PodSpec{Standby: true}}, nil)
		work, ended := busy(t, s, carrying)
		if s.Call(); (work.Err() != nil) != carrying {
			t.Errorf("carrying %t: %v", carrying, work.Err())
		}
		if err := errors.Join(s.close(), <-ended); !errors.Is(err, context.Canceled) {
			t.Error(err)
		}
		if err := s.Follow(t.Context(), podapi.Follow{}); !errors.Is(err, errCalled) {
			t.Errorf("after the call: %v", err)
		}
	}
}

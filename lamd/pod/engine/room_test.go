package engine

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/lampause/lampause/internal/check/faketime"
	"github.com/lampause/lampause/pause"
)

// Room is made once when nobody has asked for a while, however often it was asked
// for.
func TestRoomIsMadeOnce(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		e := &Engine{room: make(chan struct{}, 1), pod: pause.New(pause.Config{})}
		ctx, cancel := context.WithCancel(t.Context())
		var made atomic.Int32
		done := make(chan error, 1)
		go func() {
			done <- e.Run(ctx, func(context.Context, func(context.Context) error) error { made.Add(1); return nil })
		}()
		for range 3 {
			e.WantRoom()
			e.WantRoom()
			time.Sleep(roomAfter / 2)
		}
		synctest.Wait()
		if made.Load() != 0 {
			t.Error("room was made while the programs begin")
		}
		time.Sleep(2 * roomAfter)
		synctest.Wait()
		if n := made.Load(); n != 1 {
			t.Errorf("room was made %d times", n)
		}
		cancel()
		<-done
	})
}

// Room that an op has interrupted is made later.
func TestRoomIsMadeAfterAnOp(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		e := &Engine{room: make(chan struct{}, 1), pod: pause.New(pause.Config{})}
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		tries := 0
		e.WantRoom()
		_ = e.Run(ctx, func(context.Context, func(context.Context) error) error {
			if tries++; tries == 1 {
				return context.Canceled
			}
			return nil
		})
		if tries != 2 {
			t.Errorf("%d tries", tries)
		}
	})
}

// Memory is watched while room for a copy waits for an op, such as a write.
func TestLooksDuringOps(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		e := &Engine{room: make(chan struct{}, 1), look: make(chan struct{}, 1), pod: pause.New(pause.Config{})}
		ctx, cancel := context.WithCancel(t.Context())
		done := make(chan error, 1)
		go func() {
			done <- e.Run(ctx, func(ctx context.Context, _ func(context.Context) error) error { <-ctx.Done(); return nil })
		}()
		e.WantRoom()
		time.Sleep(2 * roomAfter)
		e.lookNow()
		if synctest.Wait(); len(e.look) > 0 {
			t.Error("nobody looks")
		}
		cancel()
		<-done
	})
}

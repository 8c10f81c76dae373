package keylock

import (
	"context"
	"errors"
	"testing"
)

func TestHeedsContext(t *testing.T) {
	var k Locks[int]
	unlock, err := k.Lock(t.Context(), 1)
	if err != nil {
		t.Fatal(err)
	}
	other, err := k.Lock(t.Context(), 2)
	if err != nil {
		t.Fatal(err)
	}
	other()
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	if _, err := k.Lock(ctx, 1); !errors.Is(err, context.Canceled) {
		t.Errorf("got %v", err)
	}
	unlock()
	if len(k.held) != 0 {
		t.Errorf("%d keys stay", len(k.held))
	}
}

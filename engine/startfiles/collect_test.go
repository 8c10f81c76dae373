package startfiles

import (
	"context"
	"slices"
	"testing"
)

func TestCollectKeepsWhatCameBeforeAHang(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	got := collect(ctx, func(yield func(int) bool) {
		yield(1)
		cancel()
		<-t.Context().Done()
	})
	if !slices.Equal(got, []int{1}) {
		t.Errorf("got %v", got)
	}
}

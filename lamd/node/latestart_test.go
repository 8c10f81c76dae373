package node

import (
	"testing"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/lamd/lamdtest"
	"github.com/lampause/lampause/lamd/peer/nodeapi"
)

// A start that a former leader sent may come after the kill that fenced its
// pod, after a newer build, or in another life of the node.
func TestLateStartIsRefused(t *testing.T) {
	n := testNode(t)
	n.cfg.Boot = 2
	conflict := func(what string, err error) {
		t.Helper()
		if apierror.CodeOf(err) != apierror.Stale {
			t.Errorf("%s: %v", what, err)
		}
		if len(n.pods.list()) > 1 {
			t.Errorf("%s: %d pods", what, len(n.pods.list()))
		}
	}
	ctx := lamdtest.Context(t)
	other := specOf(7, 3)
	other.Boot = 1
	conflict("of a former boot", n.Start(ctx, other))
	if err := n.Start(ctx, specOf(7, 3)); err != nil {
		t.Fatal(err)
	}
	conflict("of an older build", n.Start(ctx, specOf(7, 2)))
	if err := n.Start(ctx, specOf(7, 3)); err != nil {
		t.Errorf("repeated: %v", err)
	}
	if err := n.Kill(ctx, nodeapi.KillRequest{Job: 7, Pod: 0, UpTo: 3}); err != nil {
		t.Fatal(err)
	}
	conflict("of a killed build", n.Start(ctx, specOf(7, 3)))
	next := specOf(7, 4)
	next.Boot = 2
	if err := n.Start(ctx, next); err != nil {
		t.Errorf("of the next incarnation: %v", err)
	}
}

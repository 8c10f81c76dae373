package images

import (
	"testing"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/base/meter"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/lamdtest"
	"github.com/lampause/lampause/lamd/peer/nodeapi"
)

// counted returns the bytes of a stage that a node has completed.
func counted(k *Keeper, stage meter.Stage, e job.Epoch) int64 {
	for _, r := range k.Board.Readings() {
		if r.Stage == stage && r.Ended && r.Subject == (meter.Subject{Job: 7, Epoch: e}) {
			return r.Done
		}
	}
	return 0
}

// TestBytesAreCounted: those that travel, and not those that an earlier epoch has brought.
func TestBytesAreCounted(t *testing.T) {
	l := newLeading(t)
	n, _ := testNode(t, "n2")
	n.peers, n.Board, l.node.Board = l.Peers, &meter.Board{}, &meter.Board{}
	for _, e := range l.log.Epochs {
		stored, err := l.Save(lamdtest.Context(t), 7, e.Epoch, l.dir)
		if got := counted(l.node, meter.Store, e.Epoch); err != nil || got != stored || got == 0 {
			t.Errorf("epoch %d: stored %d bytes, counted %d: %v", e.Epoch, stored, got, err)
		}
		r := nodeapi.CopyRequest{Job: 7, Epoch: e.Epoch, Written: e.Images[0].Written, From: []job.NodeID{"n1"}, Owner: self()}
		err = tryCopy(t, n, r)
		if got := counted(n, meter.Copy, e.Epoch); err != nil || got != stored {
			t.Errorf("epoch %d: copied %d bytes, counted %d: %v", e.Epoch, stored, got, err)
		}
		for _, r.Digests = range []bool{false, true} {
			n.Board = &meter.Board{}
			ctx := n.Board.Attach(t.Context(), meter.Subject{Job: 7, Epoch: e.Epoch})
			_, err := n.Check(ctx, r.Check())
			if got := counted(n, meter.Verify, e.Epoch); err != nil || got < image.PageSize || got > r.Written.Size() {
				t.Errorf("epoch %d: checked %d bytes, counted %d: %v", e.Epoch, r.Written.Size(), got, err)
			}
		}
	}
}

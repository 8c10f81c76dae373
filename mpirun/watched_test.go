package mpirun

import (
	"errors"
	"io"
	"testing"

	"github.com/lampause/lampause/internal/api/control"
	"github.com/lampause/lampause/job"
)

// TestKnowsIncarnation: an incarnation is known when every stream has announced it, and by then a rollback
// keeps the output from being marked. A move does not.
func TestKnowsIncarnation(t *testing.T) {
	for offset, want := range map[int64]error{2: errReplaying, 4: nil} {
		sink := newMux(io.Discard, nil, false, nil)
		to := &receiver{out: newReplay(sink, sink, nil), acks: newAcks()}
		to.out.merged = true
		w := &Watched{out: to.out}
		if !w.Knows(2, 1) {
			t.Error("the first incarnation is waited for")
		}
		for _, o := range []job.Output{
			{FD: 1, Data: []byte("a\nb\n"), Gen: 2},
			{FD: 2, Gen: 3},
			{FD: 2, Gen: 2}, // repeated for a new connection
			{FD: 1, Offset: offset, Gen: 3},
			{Rank: 1, FD: 1, Gen: 4},
			{Rank: 1, FD: 2, Gen: 3},
		} {
			if w.Knows(2, 3) {
				t.Errorf("known before %+v", o)
			}
			to.take(o)
		}
		if _, err := to.out.unsettled.lower(control.Cursor{}); !w.Knows(2, 3) || !errors.Is(err, want) {
			t.Errorf("from offset %d: known %v, %v; want %v", offset, w.Knows(2, 3), err, want)
		}
	}
}

package phase

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/api/podapi"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/test/faketime"
)

// stubbornWork keeps ranks frozen as pause does: they go on only when the
// epoch that they were frozen for is resumed or given up.
type stubbornWork struct {
	fakeWork
	frozen job.Epoch // 0: the ranks run
	last   job.Epoch
}

func (w *stubbornWork) Do(ctx context.Context, q podapi.PhaseRequest) (podapi.PhaseReply, error) {
	switch q.Op {
	case podapi.OpFreeze:
		if w.frozen != 0 || q.Epoch <= w.last {
			return podapi.PhaseReply{}, errors.New("out of order")
		}
		w.frozen, w.last = q.Epoch, q.Epoch
	case podapi.OpResume, podapi.OpAbandon:
		return podapi.PhaseReply{}, w.GiveUp(ctx, q.Epoch)
	}
	return podapi.PhaseReply{}, nil
}

func (w *stubbornWork) GiveUp(_ context.Context, e job.Epoch) error {
	if e == w.frozen {
		w.frozen = 0
	}
	return nil
}

// The freeze of an attempt may come after the abandon of the same attempt: it
// freezes nobody any more. So may that of the next one.
func TestAbandonOvertakesFreeze(t *testing.T) {
	p, w := newTestPhases(t, false)
	for n := range uint64(2) {
		e := job.Epoch(n + 1)
		wantCode(t, p, carried, request(podapi.OpAbandon, e, n+1))
		wantCode(t, p, apierror.NotNow, request(podapi.OpFreeze, e, n+1))
		wantSaid(t, w, fmt.Sprintf("abandon %d", e))
	}
	wantCode(t, p, carried, request(podapi.OpFreeze, 3, 3))
	wantCode(t, p, carried, request(podapi.OpAbandon, 4, 4)) // of an attempt that has not come here
	wantSaid(t, w, "freeze 3, give up 3, abandon 4")
	wantCode(t, p, carried, request(podapi.OpFreeze, 5, 5))
}

// Attempts that fail anywhere, whose ops come late, twice or not at all: when
// everything has come and the deadlines are over the ranks run, and the next
// attempt succeeds. The leader keeps its own order: no attempt begins before
// the one before was committed or its abandoning answered.
func TestOpsInAnyOrder(t *testing.T) {
	ops := []podapi.Op{podapi.OpFreeze, podapi.OpCaptureSend, podapi.OpCaptureRecv, podapi.OpResume, podapi.OpWrite, podapi.OpCommit}
	for seed := range uint64(300) {
		faketime.Test(t, func(t *testing.T) {
			rnd := rand.New(rand.NewPCG(seed, 1)) //nolint:gosec // a test
			p, _ := newTestPhases(t, false)
			w := &stubbornWork{}
			p.work = w
			ctx, cancel := context.WithCancel(t.Context())
			done := make(chan error, 1)
			go func() { done <- p.Watch(ctx) }()
			var late, story []podapi.PhaseRequest
			send := func(q podapi.PhaseRequest) error {
				story = append(story, q)
				_, err := p.Handle(ctx, q)
				return err
			}
			straggle := func() {
				for len(late) > 0 && rnd.IntN(2) == 0 {
					i := rnd.IntN(len(late))
					_ = send(late[i]) // nobody reads the answer
					late = slices.Delete(late, i, i+1)
				}
			}
			for n := uint64(1); n <= 6; n++ {
				good := true
				for _, op := range ops {
					q := request(op, job.Epoch(n), n)
					if rnd.IntN(4) == 0 {
						late = append(late, q)
						good = good && rnd.IntN(2) == 0 // else it also comes in time
					}
					good = good && send(q) == nil
					straggle()
					if !good {
						break
					}
				}
				if !good {
					if err := send(request(podapi.OpAbandon, job.Epoch(n), n)); err != nil {
						t.Fatalf("seed %d: %v", seed, err)
					}
				}
				straggle()
			}
			for _, q := range late {
				_ = send(q) // as above
			}
			time.Sleep(2 * time.Second) // longer than any deadline
			synctest.Wait()
			if w.frozen != 0 {
				t.Fatalf("seed %d: the ranks stand still for epoch %d, and the pod is %s, after %s", seed, w.frozen, p.Look().Stage, storyText(story))
			}
			for _, op := range ops {
				if err := send(request(op, 7, 7)); err != nil {
					t.Fatalf("seed %d: %s: %v, after %s", seed, op, err, storyText(story))
				}
			}
			cancel()
			<-done
		})
	}
}

func storyText(story []podapi.PhaseRequest) (s string) {
	for _, q := range story {
		s += fmt.Sprintf("%s %d, ", q.Op, q.Epoch)
	}
	return s
}

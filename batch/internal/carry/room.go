package carry

import (
	"context"
	"time"

	"github.com/lampause/lampause/batch/internal/ledger"
	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/base/wait"
	"github.com/lampause/lampause/job"
)

// roomEvery is how often the free room is looked at while a superseded image is kept.
const roomEvery = time.Second

// roomWatch removes the superseded image of a program when room runs short. The program needs that room
// more than a fallback for a damaged image. The zero value watches nothing.
type roomWatch struct{ end func() }

// start watches until stop, or until only the epoch stays is left, which has been checked and has about size bytes.
// It looks at least once.
func (w *roomWatch) start(images *image.JobDir, stays job.Epoch, size int64) {
	w.stop()
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan struct{})
	w.end = func() { cancel(); <-done }
	go func() {
		defer close(done)
		for !images.Crowded(size, nil) {
			if !wait.Sleep(ctx, roomEvery) {
				return
			}
		}
		_ = images.RemoveBefore(stays) // Step.Keep tries again, and tells
	}()
}

func (w *roomWatch) stop() {
	if w.end != nil {
		w.end()
		w.end = nil
	}
}

// afterRefusal starts to watch for a cluster that has found no room. Unlike at its restart, the newest epoch is known to be
// sound then: the cluster has removed any that it had to go back behind.
func (w *roomWatch) afterRefusal(images *image.JobDir, s *ledger.Step) {
	if newest, _ := s.Newest(); len(newest) > 1 { // else nothing can go
		w.start(images, newest[0], s.Record.Marks[newest[0]].Bytes)
	}
}

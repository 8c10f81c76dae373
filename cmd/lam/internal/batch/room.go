package batch

import (
	"context"
	"time"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/wait"
	"github.com/lampause/lampause/job"
)

// roomEvery is how often the free room is looked at while a superseded image is kept.
const roomEvery = time.Second

// roomWatch removes the superseded image of a program on one node when room runs short. The program needs that room
// more than a fallback for a damaged image. The zero value watches nothing.
type roomWatch struct{ end func() }

// start watches until stop, or until only the epoch stays is left. That one has been checked.
func (w *roomWatch) start(images *image.JobDir, stays job.Epoch) {
	w.stop()
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan struct{})
	w.end = func() { cancel(); <-done }
	go func() {
		defer close(done)
		img, err := images.Summary(stays, 0)
		if err != nil {
			return // then the older one may be needed
		}
		written := img.Written()
		_ = img.Close() // read only
		for !images.Crowded(written.Size(), nil) {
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

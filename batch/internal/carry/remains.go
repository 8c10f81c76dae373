package carry

import (
	"context"
	"errors"
	"time"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/base/wait"
)

// Remains is a Program that may have left a newer checkpoint than the stored ones when it ended
// with ErrLost.
type Remains interface {
	// Remains stores that checkpoint. The next run puts the program's outputs back to where
	// they were at an earlier checkpoint, at which Hooks.Standing was called with printed.
	//
	// Expected errors: one when the image lacks some of what was printed since.
	Remains(ctx context.Context, images *image.JobDir, printed string) (Saved, error)
}

// salvage stores what is left of a program that is lost, and then ends it.
func (d *driver) salvage(ctx context.Context, limit time.Duration) {
	d.room.stop()
	if p, ok := d.program.(Remains); ok {
		ctx, cancel := wait.WithTimeout(ctx, limit)
		defer cancel()
		if err := adopt(ctx, d.step, p.Remains); err != nil && !errors.Is(err, errNotBefore) { // it then starts from scratch
			d.Say("no newer checkpoint could be fetched from the nodes: " + err.Error())
		}
	}
	if err := d.program.Close(); err != nil {
		d.Say(err.Error())
	}
}

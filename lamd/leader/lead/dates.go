package lead

import (
	"context"
	"time"

	"github.com/lampause/lampause/internal/base/wait"
	"github.com/lampause/lampause/scheduler"
)

// dateLook is how often the wall clock is read while nodes have to be free by a time. The
// clock may be set meanwhile.
const dateLook = 5 * time.Second

// keepDates tells the log when ranks have to leave nodes that are to be free by a time,
// until ctx ends. The consequences are decided in the log, without a clock.
func (l *Lead) keepDates(ctx context.Context) {
	for ctx.Err() == nil {
		if due := l.cfg.Scheduler.State().Due(time.Now()); due != nil {
			if err := l.Apply(ctx, scheduler.Command{Drain: due}); err != nil && ctx.Err() == nil {
				l.cfg.Log.Warn().Err(err).Msg("nodes that have to be free soon: the log was not told, and is again in a moment")
			}
		}
		wait.Sleep(ctx, wait.UntilTick(dateLook))
	}
}

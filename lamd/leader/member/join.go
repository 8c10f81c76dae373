package member

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/base/wait"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/peer/nodeapi"
	"github.com/lampause/lampause/scheduler"
)

// StaleBoot says that this life of the node was declared dead: it must end its
// pods and join with a higher boot.
type StaleBoot struct{ Boot job.Boot }

// Error implements error.
func (e *StaleBoot) Error() string {
	return fmt.Sprintf("this life of the node was declared dead; it joins again with boot %d", e.Boot)
}

// join enters this node into the log, and makes sure every joinAgain that it is
// there, until ctx ends.
//
// Expected errors: *StaleBoot.
func (m *Member) join(ctx context.Context) error {
	join := scheduler.Command{Join: &m.cfg.Join}
	for ctx.Err() == nil {
		if m.leaving.Load() {
			wait.Sleep(ctx, nodeapi.RetryPause)
			continue
		}
		call, cancel := context.WithTimeout(ctx, nodeapi.ShortMax)
		err := m.cfg.Leader.Call(call, "/v1/join", join, nil)
		cancel()
		var refused *apierror.Error
		if errors.As(err, &refused) && refused.Code == apierror.StaleBoot {
			if refused.Boot == 0 {
				return fmt.Errorf("join: %w", err)
			}
			return &StaleBoot{Boot: refused.Boot}
		}
		delay := nodeapi.RetryPause
		if err == nil {
			delay = joinAgain
		}
		wait.Sleep(ctx, delay)
		if err == nil {
			m.cfg.Led.Outlast(ctx)
		}
	}
	return ctx.Err()
}

// joinAgain is how often a node makes sure that the log has it.
const joinAgain = 2 * time.Second

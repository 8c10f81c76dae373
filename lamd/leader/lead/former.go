package lead

import (
	"context"
	"math"
	"net/http"
	"sync"
	"time"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/base/wait"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/peer/nodeapi"
	"github.com/lampause/lampause/scheduler/conduct"
)

// serveFormer tells a new leader how long ago this node last confirmed an earlier leader.
func (l *Lead) serveFormer(_ context.Context, term uint64) (time.Duration, error) {
	age, err := l.cfg.Scheduler.Former(term)
	if err != nil {
		return 0, apierror.New(apierror.NotNow, "%w", err)
	}
	return age, nil
}

// learnFormer tells the conductor how old the leases of former leaders are. Until then it
// counts them from the beginning of the term.
func (l *Lead) learnFormer(ctx context.Context, t *term) {
	age, ok := l.formerAge(ctx, t.number)
	if !ok {
		return
	}
	l.cfg.Log.Info().Int64("age_ms", age.Milliseconds()).Msg("former leaders granted no lease since")
	t.event(conduct.Former{Age: age})
}

// formerAge learns from a majority of voters the minimum age of former leaders' leases
// (scheduler.Former has the reasons); false when ctx ends first.
func (l *Lead) formerAge(ctx context.Context, term uint64) (newest time.Duration, ok bool) {
	voters := l.cfg.Scheduler.Electors()
	var asks sync.WaitGroup
	defer asks.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	ages := make(chan time.Duration, len(voters))
	for _, v := range voters {
		asks.Go(func() {
			if age, ok := l.formerAt(ctx, v.ID, term); ok {
				ages <- age
			}
		})
	}
	newest = math.MaxInt64
	for range len(voters)/2 + 1 {
		select {
		case <-ctx.Done():
			return 0, false
		case age := <-ages:
			newest = min(newest, age)
		}
	}
	return newest, true
}

// formerAt asks one voter until it answers; false when ctx ends first.
func (l *Lead) formerAt(ctx context.Context, node job.NodeID, term uint64) (age time.Duration, ok bool) {
	for ctx.Err() == nil {
		call, cancel := context.WithTimeout(ctx, nodeapi.LeaseTimeout)
		err := l.cfg.Peers.Call(call, node, http.MethodPost, "/v1/former", term, &age)
		cancel()
		if err == nil {
			return age, true
		}
		wait.Sleep(ctx, nodeapi.RetryPause)
	}
	return 0, false
}

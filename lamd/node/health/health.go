// Package health runs the administrator's health check on a node, and tells the leader when its outcome
// changes. What follows from that is decided in the log (scheduler.Health).
package health

import (
	"context"
	"fmt"
	"time"

	"github.com/rs/zerolog"

	"github.com/lampause/lampause/internal/base/wait"
	"github.com/lampause/lampause/scheduler"
)

const (
	// passesNeeded is how many checks in a row a node must pass, so that one on the edge does not get ranks
	// and lose them again and again.
	passesNeeded = 3
	// rewordEvery is how often a reason may change in the log; it may hold a temperature or a time.
	rewordEvery = 5 * time.Minute

	tellMax   = 5 * time.Second
	tellAgain = 500 * time.Millisecond
)

// Check is a command for /bin/sh that ends with 0 on a healthy node.
type Check struct {
	Command  string        // "" for none
	Interval time.Duration // from the end of a run to the next
	Timeout  time.Duration // of a run, which has failed then
}

// Validate reports the first thing wrong with c.
func (c Check) Validate() error {
	if c.Command != "" && (c.Interval <= 0 || c.Timeout <= 0) {
		return fmt.Errorf("health check every %v within %v: both must be positive", c.Interval, c.Timeout)
	}
	return nil
}

// Watch checks a node until ctx ends. tell puts an outcome into the log.
func (c Check) Watch(ctx context.Context, node scheduler.NodeRef, tell func(context.Context, scheduler.Health) error, log zerolog.Logger) {
	if c.Command != "" {
		r := &runner{Check: c, node: node}
		watch(ctx, c.Interval, r.run, tell, log)
	}
}

func watch(ctx context.Context, interval time.Duration, run func(context.Context) scheduler.Health, tell func(context.Context, scheduler.Health) error, log zerolog.Logger) {
	var told *scheduler.Health // nil: the log may have anything, as from an earlier daemon
	var toldAt time.Time
	for passes := 0; ; {
		h := run(ctx)
		if ctx.Err() != nil {
			return
		}
		if passes++; h != (scheduler.Health{Node: h.Node}) {
			passes = 0
		}
		h.Mending = 0 < passes && passes < passesNeeded
		pause, cancel := context.WithTimeout(ctx, interval)
		if told == nil || !sameKind(*told, h) || *told != h && time.Since(toldAt) >= rewordEvery {
			log.Info().Str("unhealthy", h.Unhealthy).Str("unchecked", h.Unchecked).Msg("outcome of the health check")
			told, toldAt = &h, time.Now()
			if err := insist(ctx, pause.Done(), h, tell); err != nil {
				log.Warn().Err(err).Msg("the leader was not told of the health check")
				told = nil
			}
		}
		<-pause.Done()
		if cancel(); ctx.Err() != nil {
			return
		}
	}
}

func sameKind(a, b scheduler.Health) bool {
	return (a.Unhealthy == "") == (b.Unhealthy == "") && (a.Unchecked == "") == (b.Unchecked == "") && a.Mending == b.Mending
}

// insist repeats tell until it succeeds, or the next check is due: there may be no leader, or the node may
// not have joined yet.
func insist(ctx context.Context, due <-chan struct{}, h scheduler.Health, tell func(context.Context, scheduler.Health) error) error {
	for {
		call, cancel := context.WithTimeout(ctx, tellMax)
		err := tell(call, h)
		if cancel(); err == nil || !wait.Sleep(ctx, tellAgain) || wait.Closed(due) {
			return err
		}
	}
}

package lead

import (
	"context"
	"fmt"
	"os/exec"
	"strings"
	"sync"
	"time"

	"github.com/lampause/lampause/internal/base/wait"
	"github.com/lampause/lampause/lamd/peer/nodeapi"
	"github.com/lampause/lampause/scheduler"
	"github.com/lampause/lampause/scheduler/conduct"
)

// Timing of the command that checks whether a node is off.
const (
	fenceMax   = 30 * time.Second       // for one call: a power switch may take its time
	fenceAgain = 250 * time.Millisecond // after an inconclusive call
	fenceFor   = nodeapi.LeaseTTL + nodeapi.LeaseMargin
)

// fence asks Config.Fence about every dead node for which a recovery waits, until ctx ends.
// The evidence that a node is off ends the wait for its leases. The command may switch a
// node off, so it is not called once that wait is over: the node may be on its way back.
func (l *Lead) fence(ctx context.Context, tell func(conduct.Event) bool) {
	if len(l.cfg.Fence) == 0 {
		return
	}
	var calls sync.WaitGroup
	defer calls.Wait()
	asked := map[scheduler.NodeRef]bool{}
	for ctx.Err() == nil {
		st := l.cfg.Scheduler.State()
		for ref, late := range waitedFor(st) {
			_, back := l.returned.Load(ref)
			if asked[ref] {
				continue
			}
			asked[ref] = true
			if late || back {
				continue
			}
			calls.Go(func() {
				if l.isOff(ctx, ref) {
					tell(conduct.Evidence{Node: ref, Source: "fence", Certain: true})
					_ = l.Apply(ctx, scheduler.Command{Off: &ref}) // else users are told to switch it off
				}
			})
		}
		wait.For(ctx, l.cfg.News(st.Index))
	}
}

// waitedFor returns the dead nodes that recoveries wait for, and for each whether it is too
// late to ask: a recovery that waits for a spare may do so for hours, and somebody may be
// repairing the node. A node that is already back is not included.
func waitedFor(st *scheduler.State) map[scheduler.NodeRef]bool {
	out := map[scheduler.NodeRef]bool{}
	for _, j := range st.Jobs {
		if j.Recovery == nil {
			continue
		}
		for _, o := range j.Recovery.Old {
			if n, ok := st.Nodes[o.Place.Node]; ok && n.State == scheduler.Dead && n.Boot == o.Place.Boot {
				late, other := out[o.Place]
				out[o.Place] = j.Recovery.Waiting && (late || !other)
			}
		}
	}
	return out
}

// isOff calls the command until it is sure that a node is off, or no recovery waits for
// that any more.
func (l *Lead) isOff(ctx context.Context, ref scheduler.NodeRef) bool {
	for first := time.Now(); ctx.Err() == nil && time.Since(first) < fenceFor; {
		began := time.Now()
		err := l.callFence(ctx, string(ref.Node))
		log := l.cfg.Log.Info().Str("peer", string(ref.Node)).Int64("dur_ms", time.Since(began).Milliseconds())
		if err == nil {
			log.Msg("node is off, says the command that was given")
			return true
		}
		log.Err(err).Msg("not known whether the node is off")
		wait.Sleep(ctx, fenceAgain)
		if late, waits := waitedFor(l.cfg.Scheduler.State())[ref]; late || !waits {
			return false
		}
	}
	return false
}

func (l *Lead) callFence(ctx context.Context, node string) error {
	ctx, cancel := context.WithTimeout(ctx, fenceMax)
	defer cancel()
	args := append(l.cfg.Fence[1:len(l.cfg.Fence):len(l.cfg.Fence)], node)
	cmd := exec.CommandContext(ctx, l.cfg.Fence[0], args...) //nolint:gosec // the administrator's own
	cmd.WaitDelay = time.Second
	out, err := cmd.CombinedOutput()
	if err != nil {
		return fmt.Errorf("%s: %w: %s", strings.Join(cmd.Args, " "), err, strings.TrimSpace(string(out)))
	}
	return nil
}

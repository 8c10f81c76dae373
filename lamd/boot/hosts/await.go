package hosts

import (
	"context"
	"time"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/api/control"
	"github.com/lampause/lampause/internal/base/wait"
	"github.com/lampause/lampause/job"
)

// advance notes that a host has done a step.
func (b *boot) advance() {
	select {
	case b.advanced <- struct{}{}:
	default:
	}
}

// whileAdvancing returns a context that ends when no host has done a step for the time limit.
func (b *boot) whileAdvancing(ctx context.Context, limit time.Duration) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(ctx)
	go func() {
		defer cancel()
		for more := true; more; {
			quiet, stop := wait.WithTimeout(ctx, limit)
			more = wait.For(quiet, b.advanced)
			stop()
		}
	}()
	return ctx, cancel
}

// names returns those of some hosts.
func (b *boot) names(keep func(*host) bool) (all []job.NodeID) {
	for _, h := range b.hosts {
		if keep(h) {
			all = append(all, job.NodeID(h.entry.Host))
		}
	}
	return all
}

// await polls until every daemon has listed all nodes as alive, and returns the list of the first. That is
// polled alone until it has them all, as each list grows with the cluster.
func (b *boot) await(ctx context.Context) (nodes []control.Node, err error) {
	ctx, cancel := b.whileAdvancing(ctx, b.o.Wait)
	defer cancel()
	first := b.hosts[0]
	if nodes, err = b.awaitOn(ctx, first); err != nil {
		err = b.refusal([]error{err})
	} else {
		err = b.started(func(h *host) (err error) {
			if h != first {
				_, err = b.awaitOn(ctx, h)
			}
			return err
		})
	}
	if err != nil {
		return nil, apierror.New(apierror.Unavailable, "not all nodes are alive after %v without progress: %w", b.o.Wait, err).WithExit(job.ExitNoNodes)
	}
	return nodes, nil
}

// awaitOn is await for one daemon.
func (b *boot) awaitOn(ctx context.Context, h *host) (list []control.Node, last error) {
	for fewest := len(b.hosts); ; {
		list = nil
		if err := h.s.ask(ctx, doNodes, nil, &list); err == nil {
			missing := b.notAlive(list)
			if len(missing) == 0 {
				return list, nil
			}
			if len(missing) < fewest {
				fewest = len(missing)
				b.advance()
			}
			last = apierror.New(apierror.Unavailable, "not alive there: %s", job.NodeList(missing))
		} else if last == nil || ctx.Err() == nil {
			last = err
		}
		if !wait.Sleep(ctx, pollEvery) {
			return nil, last
		}
	}
}

// notAlive returns the hosts whose nodes a list lacks, or has only in a former life.
func (b *boot) notAlive(list []control.Node) []job.NodeID {
	alive := make(map[job.NodeID]job.Boot, len(list))
	for _, n := range list {
		if n.State == "alive" {
			alive[n.Node] = n.Boot
		}
	}
	return b.names(func(h *host) bool {
		boot, ok := alive[job.NodeID(h.entry.Host)]
		return !ok || boot < h.boot
	})
}

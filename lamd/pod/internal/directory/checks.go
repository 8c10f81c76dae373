package directory

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/lampause/lampause/internal/base/wait"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/mpi/fabriccheck"
)

const (
	// checkLimit is how long a verdict may take, with the attempts that did not reach the other pod.
	checkLimit = 2 * time.Minute
	checkPause = 100 * time.Millisecond
)

// usage is how a rank would use the site's libfabric.
type usage struct {
	Caller string   `json:"caller"` // the path of its MPI library
	Env    []string `json:"env"`
}

// key is the same for the usages that load the same library and provider.
func (u usage) key() string {
	parts := []string{u.Caller}
	for _, name := range []string{fabriccheck.LibraryVariable, fabriccheck.ProviderVariable, "LD_LIBRARY_PATH"} {
		parts = append(parts, fabriccheck.Lookup(u.Env, name))
	}
	return strings.Join(parts, "\n")
}

// verdict is the result of a check between the first two pods, which holds for the whole job.
type verdict struct {
	Library  string `json:"library,omitempty"` // its path; "" if the check has failed
	Provider string `json:"provider,omitempty"`
}

// checks has the verdicts that a pod knows, and its end of a check that the first pod runs.
type checks struct {
	verdicts sync.Map // usage.key -> *pendingVerdict

	running sync.Mutex // one check at a time, in the first pod

	mu  sync.Mutex // guards end
	end fabriccheck.End
}

type pendingVerdict struct {
	verdict
	done chan struct{}
}

func (c *checks) runStep(life context.Context, site fabriccheck.Site, o fabriccheck.Order) fabriccheck.Answer {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.end.Site = site
	return c.end.Do(life, o)
}

func (c *checks) closeEnd() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.end.Close()
}

// findVerdict waits for the verdict on a usage. The check goes on when a checkpoint disconnects the rank that has asked.
//
// Expected errors: ctx's.
func (d *Directory) findVerdict(ctx context.Context, u usage) (verdict, error) {
	entry, known := d.checks.verdicts.LoadOrStore(u.key(), &pendingVerdict{done: make(chan struct{})})
	p := entry.(*pendingVerdict) //nolint:forcetypeassert // it has no others
	if !known {
		d.mu.Lock()
		d.startTask(func() { //nolint:contextcheck // as above
			p.verdict = d.obtainVerdict(u)
			close(p.done)
		})
		d.mu.Unlock()
	}
	select {
	case <-p.done:
		return p.verdict, nil
	case <-ctx.Done():
		return verdict{}, ctx.Err()
	}
}

// obtainVerdict runs the check in the first pod. Other pods ask that one.
func (d *Directory) obtainVerdict(u usage) verdict {
	ctx, cancel := context.WithTimeout(d.life, checkLimit)
	defer cancel()
	for {
		var a answer
		var err error
		pods := slices.SortedFunc(slices.Values(d.cfg.Book()), func(a, b job.PodAddress) int { return int(a.Pod - b.Pod) })
		if pods[0].Pod == d.cfg.Self {
			a.Verdict, err = d.runCheck(ctx, u, pods[0], pods[min(1, len(pods)-1)])
		} else {
			a, err = d.ask(ctx, pods[0], question{Prove: &u})
		}
		if err == nil {
			return a.Verdict
		}
		if !wait.Sleep(ctx, checkPause) {
			d.warnOfTCP(fmt.Sprintf("the nodes could not be reached for its check: %v", err))
			return verdict{}
		}
	}
}

// runCheck tries the provider between this pod and another, or itself.
//
// Expected errors: those of Config.Ask, which are no verdict.
func (d *Directory) runCheck(ctx context.Context, u usage, self, other job.PodAddress) (_ verdict, unreached error) {
	d.checks.running.Lock()
	defer d.checks.running.Unlock()
	here := fabriccheck.End{Site: d.cfg.Site()}
	defer here.Close()
	node := d.cfg.Node
	there := func(ctx context.Context, o fabriccheck.Order) fabriccheck.Answer {
		if other.Pod == self.Pod {
			return d.checks.runStep(ctx, here.Site, o)
		}
		a, err := d.ask(ctx, other, question{Step: &o})
		if unreached = errors.Join(unreached, err); err != nil {
			a.Step.Problem = err.Error()
		}
		node = a.Node
		return a.Step
	}
	pair := fabriccheck.Pair{Hosts: [2]fabriccheck.Host{{Do: here.Do}, {Do: there}}}
	pair.TrySite(ctx, append(slices.Clip(u.Env), fabriccheck.CheckedVariable+"=", fabriccheck.LoadVariable+"="+fabriccheck.FindLibrary(ctx, u.Caller, u.Env)))
	if there(ctx, fabriccheck.Order{Stop: true}); unreached != nil {
		return verdict{}, unreached
	}
	pair.Hosts[0].Name, pair.Hosts[1].Name = string(d.cfg.Node), string(node)
	if pair.Failed() {
		d.warnOfTCP(pair.Problem())
		return verdict{}, nil
	}
	d.cfg.Log.Info().Str("ports", pair.Describe()).Msg("the site's libfabric has passed its check")
	return verdict{Library: pair.Library(), Provider: pair.Provider()}, nil
}

func (d *Directory) warnOfTCP(why string) {
	if d.life.Err() == nil {
		d.cfg.Warn("the site's libfabric cannot be used, so the fabric falls back to sockets (TCP), which are slower: " + why + "; run lam doctor")
	}
}

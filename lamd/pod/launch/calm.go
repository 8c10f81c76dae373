package launch

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/lampause/lampause/internal/proc"
	"github.com/lampause/lampause/job"
)

// When a process of a job with a launcher of its own fails, the launcher takes a second
// or two to end the others. From outside nothing is wrong meanwhile, and an epoch of it
// would lead every recovery into the same end. So no checkpoint is taken soon after a
// process has ended.
const (
	calmAfter = 2 * time.Second // of the last end
	calmMax   = 6 * time.Second // of refusals: then it is what the program always does
)

// calm remembers which processes there were.
type calm struct {
	seen  []int
	ended time.Time // when the last end was noticed
	since time.Time // of the first refusal since a commit that found calm
	found bool      // calm, at the last look
}

// look takes the processes of now and reports whether a checkpoint may be taken.
func (c *calm) look(pids []int, now time.Time) bool {
	gone := missing(c.seen, pids)
	c.seen = pids
	if gone {
		c.ended = now
	}
	if c.found = now.Sub(c.ended) >= calmAfter; c.found {
		return true
	}
	if c.since.IsZero() {
		c.since = now
	}
	return now.Sub(c.since) >= calmMax
}

// Calm reports whether a checkpoint may be taken as far as the job's own launcher is
// concerned. Every pod of a job has to be calm at the same try; so a calm moment of one
// does not let it refuse for calmMax anew before a checkpoint came through. It is used by
// one goroutine at a time, like Resumed, Committed and Recovered.
//
// Expected errors: one that says why not; a later try may succeed.
func (p *Processes) Calm() error {
	if l := p.cfg.Spec.Launcher; l == "" || l == job.LauncherNone {
		return nil
	}
	if p.calm.look(p.pids(), time.Now()) {
		return nil
	}
	return fmt.Errorf("a process of the job has just ended, and its launcher may be ending the others")
}

// Committed says that a checkpoint came through, and returns how much run time the ranks
// lost to it since Resumed.
func (p *Processes) Committed() time.Duration {
	if p.calm.found {
		p.calm.since = time.Time{}
	}
	p.Mourns()
	return p.over()
}

// Recovered says that the processes of an epoch begin to run: those that are there now.
func (p *Processes) Recovered() {
	p.calm = calm{seen: p.pids()}
	p.Mourns()
	p.over()
}

// Mourns reports whether a launcher or daemon of Open MPI may have the end of a process to
// tell: one is gone since the last call, commit or recovery, and the keeper is not alone. Safe
// for concurrent use.
func (p *Processes) Mourns() bool {
	if p.cfg.Spec.Launcher != job.LauncherOpenMPI {
		return false
	}
	now := p.pids()
	before := p.known.Swap(&now)
	return before != nil && len(now) > 1 && missing(*before, now)
}

// missing reports whether a process of before is not among those of now.
func missing(before, now []int) bool {
	return slices.ContainsFunc(before, func(pid int) bool { return !slices.Contains(now, pid) })
}

// pids returns those of Everybody.
func (p *Processes) pids() []int { return slices.Collect(maps.Keys(p.Everybody())) }

// Everybody returns the processes of the ranks that run, with all below them, by their
// number in this process' /proc.
func (p *Processes) Everybody() map[int]job.Rank {
	all := map[int]job.Rank{}
	for r, pid := range p.Running() {
		tree, err := proc.Tree(pid)
		if err != nil {
			continue // it ends: whoever looks at the ranks tells
		}
		for _, pid := range tree {
			if !proc.Ending(pid) {
				all[pid] = r
			}
		}
	}
	return all
}

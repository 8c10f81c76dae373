package launch

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/job"
)

// When a process fails in a job with its own launcher, the launcher takes a second or two to end the
// others. The job looks healthy meanwhile, but every recovery to an epoch taken then would run into
// the same failure. So no checkpoint is taken soon after a process has ended.
const (
	calmAfter = 2 * time.Second // after the last exit
	calmMax   = 6 * time.Second // of refusals; after that, exits count as normal for the program
)

// calm remembers which processes there were.
type calm struct {
	seen  []int
	ended time.Time // when the last end was noticed
	since time.Time // of the first refusal since a commit that found calm
	found bool      // the last check found calm
	asked time.Time // of the first call of Starting
}

// look takes the current processes and reports whether a checkpoint may be taken.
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

// Calm reports whether a checkpoint may be taken as far as the job's own launcher is concerned. All
// pods of a job must be calm at the same attempt, so a calm moment in one pod does not restart its
// calmMax period until a checkpoint has succeeded. Calm, Checkpointed and Recovered are used
// by one goroutine at a time.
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

// startTime is what a script or the srun stand-in gets to start its tasks, as on one node.
const startTime = 2 * time.Second

// Starting reports whether it is too early for the checkpoint of --preflight, which would not yet hold the tasks.
func (p *Processes) Starting() bool {
	if p.calm.asked.IsZero() {
		p.calm.asked = time.Now()
	}
	return p.cfg.Spec.Preflight && len(p.cfg.Spec.Hostnames) > 0 && time.Since(p.calm.asked) < startTime
}

// Checkpointed records that a checkpoint succeeded.
func (p *Processes) Checkpointed() {
	if p.calm.found {
		p.calm.since = time.Time{}
	}
}

// Recovered records that the processes of an epoch start to run; they are the current ones.
func (p *Processes) Recovered() {
	p.calm = calm{seen: p.pids()}
}

// missing reports whether a process of before is not among those of now.
func missing(before, now []int) bool {
	return slices.ContainsFunc(before, func(pid int) bool { return !slices.Contains(now, pid) })
}

// pids returns the process numbers that Everybody lists.
func (p *Processes) pids() []int { return slices.Collect(maps.Keys(p.Everybody())) }

// Everybody returns the processes of the running ranks and all their descendants, by their number in
// this process' /proc.
func (p *Processes) Everybody() map[int]job.Rank {
	all := map[int]job.Rank{}
	for r, pid := range p.Running() {
		tree, err := procfs.Tree(pid)
		if err != nil {
			continue // the rank is exiting, which is reported elsewhere
		}
		for _, pid := range tree {
			if !procfs.Ending(pid) {
				all[pid] = r
			}
		}
	}
	return all
}

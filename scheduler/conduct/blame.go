package conduct

import (
	"slices"
	"time"

	"github.com/lampause/lampause/job"
)

// blame tells the cause of a failure from its consequences. Programs can see the death of another
// node, and fail, before the leader knows of it.
type blame struct {
	c        *conductor
	vanished []job.PodIndex // those of conductor.gone that are not merely torn
	asked    bool
	open     int // questions of awaitPods
}

// awaitPods reports whether the verdict must wait, as some pod has yet to show that it is alive. The wait outlasts the
// detection of a dead node, whose recovery voids the failure.
func (b *blame) awaitPods() bool {
	c := b.c
	if len(c.j.Pods) < 2 || len(b.vanished) > 0 {
		return false
	}
	if !b.asked {
		b.asked, b.open = true, len(c.j.Pods)
		for _, p := range c.j.Pods {
			c.l.request(c.scope, c.l.cfg.Outage+c.l.cfg.Silence+c.l.cfg.CrashMax, silenceMax, func(ref Ref, timeout time.Duration) Action {
				return AskSilence{Ref: ref, Job: c.id, Pod: p.Index, Node: p.Node, Timeout: timeout}
			}, func(Done) {
				if b.open--; b.open == 0 {
					c.hold = c.l.now
				}
			}).always = true
		}
	}
	return b.open > 0
}

// dropConsequences leaves the verdict only the vanished pods, or else the killed ranks, if there are any. The recovery
// finds out which other pods cannot be rolled back.
func (b *blame) dropConsequences() {
	c := b.c
	switch killed := slices.DeleteFunc(slices.Clone(c.bad), func(r job.Rank) bool { return !c.killed(c.exits[r]) }); {
	case len(b.vanished) > 0:
		c.gone, c.bad = slices.Clone(b.vanished), nil
	case len(killed) > 0:
		c.gone, c.bad, c.why = nil, killed, ""
	}
}

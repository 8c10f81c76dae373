package network

import (
	"maps"
	"slices"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/peer/liveness"
)

// Which pods a pod probes, and when a path counts as silent.
const (
	patience  = 4 // turns in a row without an answer until a path is silent
	maxDoubts = 4 // unanswered paths that are probed at every turn
)

// path is what is known about the connectivity to another pod and back.
type path struct {
	missed int  // unanswered probes in a row
	worked bool // there was an answer once
}

// paths decides which pods to probe and which count as silent. It is pure, and counts turns instead
// of time: a supervisor that is not scheduled for a while misses nothing, as the kernel queues the
// answers.
type paths struct {
	near  []job.PodIndex
	known map[job.PodIndex]*path
	asked []job.PodIndex // at the last turn
	at    int            // whose turn it is in near
}

func newPaths(self job.PodIndex, n int) *paths {
	p := &paths{near: liveness.Near(self, n), known: map[job.PodIndex]*path{}}
	for _, o := range p.near {
		p.known[o] = &path{}
	}
	return p
}

// inherit takes over which paths have worked, to pods that are the same as before.
func (p *paths) inherit(old *paths, same func(job.PodIndex) bool) {
	if old == nil {
		return
	}
	for o, s := range p.known {
		was := old.known[o]
		s.worked = was != nil && was.worked && same(o)
	}
}

// turn takes the pods that answered since the last turn, and returns those to probe now: all at the
// first turn; later the next pod, one other in rotation, and those that did not answer.
func (p *paths) turn(answered map[job.PodIndex]bool) []job.PodIndex {
	for o := range answered {
		if s := p.known[o]; s != nil {
			s.missed, s.worked = 0, true
		}
	}
	first := p.asked == nil
	for _, o := range p.asked {
		if !answered[o] {
			p.known[o].missed++
		}
	}
	if first || len(p.near) == 0 {
		p.asked = slices.Clone(p.near)
		return p.asked
	}
	p.at = (p.at + 1) % len(p.near)
	p.asked = []job.PodIndex{p.near[0]}
	doubts := 0
	for i, o := range p.near {
		doubt := p.known[o].missed > 0 && doubts < maxDoubts
		if doubt {
			doubts++
		}
		if i > 0 && (doubt || i == p.at) {
			p.asked = append(p.asked, o)
		}
	}
	return p.asked
}

// notAsked withdraws the probe of a pod, because this pod is cut off itself.
func (p *paths) notAsked(o job.PodIndex) {
	p.asked = slices.DeleteFunc(slices.Clone(p.asked), func(a job.PodIndex) bool { return a == o })
	p.known[o].missed = 0
}

// silent returns the pods that do not answer, ascending, and whether one of them has never answered.
func (p *paths) silent() (pods []job.PodIndex, never bool) {
	for _, o := range slices.Sorted(maps.Keys(p.known)) {
		if s := p.known[o]; s.missed >= patience {
			pods, never = append(pods, o), never || !s.worked
		}
	}
	return pods, never
}

// unclear reports whether a path may be silent, or became silent only recently.
func (p *paths) unclear() bool {
	for _, s := range p.known {
		if s.missed > 0 && s.missed <= 3*patience {
			return true
		}
	}
	return false
}

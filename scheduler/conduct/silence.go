package conduct

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/lampause/lampause/internal/api/podapi"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/scheduler"
)

// Times for asking a pod whether other pods are still silent.
const (
	silenceMax   = 30 * time.Second // for an answer: a supervisor may get little processor time
	silenceAgain = time.Second      // after an inconclusive answer
	silenceHeard = 5 * time.Second  // a node must have been heard this recently to be asked about
)

// silence tracks the pods' reports about the network between them. The daemons of a job may reach each other
// while its ranks do not, and would then show a job that hangs as running. A pod cannot know whether another
// pod exists at all, but the leader can. So the leader treats a report as a hint, and asks the pod again when
// all pods are known to be up.
type silence struct {
	c      *conductor
	said   map[job.PodIndex]podapi.Silence // latest report of each pod that cannot reach others
	asking bool
	again  time.Duration // do not ask before
}

// hear records a pod's report.
func (s *silence) hear(p job.PodIndex, w *podapi.Silence) {
	if w == nil || len(w.Pods) == 0 {
		delete(s.said, p)
		return
	}
	if s.said == nil {
		s.said = map[job.PodIndex]podapi.Silence{}
	}
	s.said[p] = *w
}

// tick asks a pod that cannot reach others, or withdraws the warning when there is no such pod. The silence
// of suspected nodes has another cause.
func (s *silence) tick() {
	c := s.c
	if c.mode != running || c.busy || s.asking || c.l.now < s.again {
		return
	}
	if len(s.said) == 0 {
		if c.j.Silent != "" {
			s.propose("")
		}
		return
	}
	if c.j.Silent != "" {
		return // already recorded; the pods report when it is over
	}
	for _, p := range slices.Sorted(maps.Keys(s.said)) {
		heard := func(o job.PodIndex) bool { return s.alive(o, c.l.now-silenceHeard) }
		if heard(p) && slices.ContainsFunc(s.said[p].Pods, heard) {
			s.ask(p)
			return
		}
	}
	s.again = c.l.now + silenceAgain
}

// next adds to d the time at which tick has work to do.
func (s *silence) next(d *deadline) {
	if s.c.mode == running && !s.c.busy && !s.asking && (len(s.said) == 0) == (s.c.j.Silent != "") {
		d.by(s.again)
	}
}

// alive reports whether the node of a pod is alive beyond doubt, and was heard since t.
func (s *silence) alive(p job.PodIndex, t time.Duration) bool {
	if p < 0 || int(p) >= len(s.c.j.Pods) {
		return false
	}
	at := s.c.where(p)
	return s.c.l.st.IsAlive(at) && !s.c.l.guard.suspected(at) && s.c.l.guard.heardSince(at, t)
}

// ask lets a pod try again.
func (s *silence) ask(p job.PodIndex) {
	c, node := s.c, s.c.j.Pods[p].Node
	s.asking = true
	began := c.l.now
	c.l.request(c.scope, silenceMax, silenceMax, func(ref Ref, timeout time.Duration) Action {
		return AskSilence{Ref: ref, Job: c.id, Pod: p, Node: node, Timeout: timeout}
	}, func(d Done) {
		s.asking, s.again = false, c.l.now+silenceAgain
		if _, still := s.said[p]; d.Failure != nil || d.Silence == nil || !still { // the pod has since reported that all is well
			return
		}
		s.hear(p, d.Silence)
		missed := slices.DeleteFunc(slices.Clone(d.Silence.Pods), func(o job.PodIndex) bool { return !s.alive(o, began) })
		if len(missed) > 0 && s.alive(p, began) {
			s.judge(p, missed, d.Silence)
		}
	})
}

// judge ends a job if some of its pods have never reached each other since they were built: the job cannot
// start, or cannot continue after a recovery. If ranks have lost a path, judge only warns, since it is
// unknown whether they need the path and whether it will come back.
func (s *silence) judge(p job.PodIndex, missed []job.PodIndex, w *podapi.Silence) {
	c := s.c
	var nodes []job.NodeID
	for _, o := range missed {
		if n := c.j.Pods[o].Node; !slices.Contains(nodes, n) {
			nodes = append(nodes, n)
		}
	}
	text := fmt.Sprintf("ranks on %s do not reach those on %s, although the daemons of these hosts reach each other: %s",
		c.j.Pods[p].Node, job.NodeList(nodes), w.Cure)
	e := c.j.Newest()
	switch {
	case w.Never && e == nil:
		c.finish(scheduler.End{Code: job.ExitNoNodes, Reason: text})
	case w.Never && c.j.Incarnation > 1: // in the first incarnation, an epoch proves that the ranks communicated
		c.finish(scheduler.End{
			Code: job.ExitCheckpoint, Keep: true,
			Reason: text + c.j.Label().Hint("; then `lam restart %v` goes on from epoch %d", c.id, e.Epoch),
		})
	default:
		s.propose(text)
	}
}

func (s *silence) propose(text string) {
	s.asking = true
	c := s.c
	c.l.propose(c.scope, scheduler.Command{Silence: &scheduler.Silence{Job: c.id, Incarnation: c.inc, Text: text}}, func(Done) {
		s.asking, s.again = false, c.l.now+c.l.cfg.Retry
	})
}

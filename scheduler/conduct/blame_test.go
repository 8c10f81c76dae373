package conduct

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/scheduler"
)

func newWatchedWaiting(t *testing.T) *watched {
	w := newWatched(t, 1, func(s *job.Spec) { s.NoSpare = job.NoSpareWait })
	w.mute = true
	return w
}

// A rank fails on n1, and the leader learns much later what has happened on n2.
func TestFailureWaitsForAllPods(t *testing.T) {
	answer := func(w *watched) {
		for _, a := range actionsOf[AskSilence](w.acts) {
			w.tell(Done{Ref: a.Ref})
		}
	}
	for name, c := range map[string]struct {
		later func(*watched)
		want  string
	}{
		"nothing":        {answer, "end 1"},
		"no answer ever": {func(w *watched) { w.until(w.now + 2*time.Minute) }, "end 1"},
		"pod":            {func(w *watched) { w.tell(PodGone{Job: 1, Pod: 1, Node: "n2"}) }, "recover [1] killed"},
		"rank":           {func(w *watched) { w.report("n2", 1, 1, 1, job.Exit{Rank: 2, Signal: sigkill}); answer(w) }, "recover [1] killed"},
		"node":           {func(w *watched) { w.tell(Evidence{Node: scheduler.NodeRef{Node: "n2", Boot: 1}}) }, "dead [{n2 1}]"},
	} {
		w := newWatchedWaiting(t)
		w.report("n1", 0, 1, 1, job.Exit{Rank: 0, Code: 1})
		w.until(w.now + w.l.cfg.Silence)
		c.later(w)
		w.until(w.now + time.Second)
		if got := w.verdict(); got != c.want {
			t.Errorf("%s: %s, want %s", name, got, c.want)
		} else if r := w.said[0].Recover; r != nil && (strings.Contains(r.Cause, "n1") || !strings.Contains(r.Cause, "n2")) {
			t.Errorf("%s: the cause must name only n2: %s", name, r.Cause)
		}
	}
}

func TestReplacedPodEndsWithoutSpare(t *testing.T) {
	w := newWatchedWaiting(t)
	if refused := w.log(scheduler.Command{Recover: &scheduler.Recover{Job: 1, Incarnation: 1, Pods: []job.PodIndex{0}, Why: scheduler.WhyKilled}}); refused != nil {
		t.Fatal(refused)
	}
	r := w.job().Recovery
	r.Waiting = true
	w.tell(Committed{State: w.st})
	stop := slices.IndexFunc(w.acts, func(a Action) bool { c, ok := a.(Call); return ok && c.Pod == 1 })
	kill := slices.IndexFunc(w.acts, func(a Action) bool { k, ok := a.(KillPod); return ok && k.Node == "n1" })
	if stop < 0 || kill < stop || len(actionsOf[StartPod](w.acts)) > 0 {
		t.Errorf("want the survivor stopped, then the old pod killed, and none started: %+v", w.acts)
	}
}

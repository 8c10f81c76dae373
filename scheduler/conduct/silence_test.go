package conduct

import (
	"strings"
	"testing"
	"time"

	"github.com/lampause/lampause/internal/api/podapi"
	"github.com/lampause/lampause/job"
)

// silent lets pod 0 say whom it misses, with its seq-th event.
func (w *watched) silent(seq uint64, s podapi.Silence) {
	w.mute = true
	w.t.Helper()
	w.tell(PodReport{Job: 1, Pod: 0, Node: "n1", Event: podapi.Event{Seq: seq, Incarnation: 1, Kind: "silent", Silence: &s}})
}

// confirm answers the newest question whom pod 0 misses.
func (w *watched) confirm(s podapi.Silence) {
	w.t.Helper()
	asked := actionsOf[AskSilence](w.acts)
	if len(asked) == 0 || asked[len(asked)-1].Node != "n1" {
		w.t.Fatalf("asked %+v", asked)
	}
	w.tell(Done{Ref: asked[len(asked)-1].Ref, Silence: &s})
}

// A path that is silent ends a job that cannot begin, is a warning for one that runs, and
// nothing when it was only that a pod was late.
func TestPathsThatAreSilent(t *testing.T) {
	never := podapi.Silence{Pods: []job.PodIndex{1}, Never: true, Cure: "open the port"}
	lost := podapi.Silence{Pods: []job.PodIndex{1}, Cure: "open the port"}

	w := newWatched(t, 0, nil)
	w.silent(1, never)
	w.confirm(never)
	if got := w.verdict(); got != "end 69" || !strings.Contains(w.job().Reason, "ranks on n1 do not reach those on n2") || !strings.Contains(w.job().Reason, "open the port") {
		t.Errorf("at the start: %s, %s", got, w.job().Reason)
	}

	w = newWatched(t, 0, nil)
	w.silent(1, never)
	w.confirm(podapi.Silence{})
	w.until(time.Minute)
	if w.verdict() != "" || w.job().Silent != "" || len(actionsOf[AskSilence](w.acts)) != 1 {
		t.Errorf("a pod that was late: %s, %q", w.verdict(), w.job().Silent)
	}

	w = newWatched(t, 1, nil)
	w.silent(1, lost)
	w.confirm(lost)
	if w.verdict() != "" || !strings.Contains(w.job().Silent, "n2") || w.st.Protected(w.job()) != "AT_RISK" {
		t.Errorf("while it runs: %s, %q", w.verdict(), w.job().Silent)
	}
	w.until(time.Minute)
	w.silent(2, podapi.Silence{})
	w.until(2 * time.Minute)
	if w.verdict() != "" || w.job().Silent != "" || w.st.Protected(w.job()) != "YES" {
		t.Errorf("when it is over: %s, %q", w.verdict(), w.job().Silent)
	}
}

// A job whose rebuilt ranks never reached the others cannot go on. Its images are kept.
func TestPathsThatNeverWereAfterARecovery(t *testing.T) {
	never := podapi.Silence{Pods: []job.PodIndex{1}, Never: true, Cure: "open the port"}
	w := newWatched(t, 1, nil)
	w.silent(1, never)
	w.confirm(never)
	if w.verdict() != "" || w.job().Silent == "" {
		t.Errorf("before: %s, %q", w.verdict(), w.job().Silent)
	}
	w = newWatched(t, 1, nil)
	w.report("n2", 1, 7, 1, job.Exit{Rank: 2, Signal: sigkill})
	w.until(w.now + time.Second) // pod 1 is built again
	w.mute, w.acts = true, nil
	w.tell(PodReport{Job: 1, Pod: 0, Node: "n1", Event: podapi.Event{Seq: 8, Incarnation: 2, Kind: "silent", Silence: &never}})
	w.confirm(never)
	if got := w.verdict(); got != "recover [1] killed, end 75" || !strings.Contains(w.job().Reason, "open the port; then `lam restart 1` goes on from epoch") {
		t.Errorf("%s, %s", got, w.job().Reason)
	}
}

// The silence of a node that may be dead says nothing of the network.
func TestPathToASuspect(t *testing.T) {
	lost := podapi.Silence{Pods: []job.PodIndex{1}}
	w := newWatched(t, 1, nil)
	w.tell(Suspect{Node: life("n2", 1), Source: "gossip"})
	w.silent(1, lost)
	if got := actionsOf[AskSilence](w.acts); len(got) != 0 {
		t.Errorf("asked %+v", got)
	}
	w.tell(Cleared{Node: life("n2", 1)})
	w.until(w.now + silenceAgain)
	w.tell(Suspect{Node: life("n2", 1), Source: "gossip"}) // while the pod is asked
	w.confirm(lost)
	if w.job().Silent != "" {
		t.Error(w.job().Silent)
	}
}

package conduct

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/api/podapi"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/scheduler"
	"github.com/lampause/lampause/test/tier"
)

// wstandby is a pod on standby: for which incarnation, and which epoch its memory is of; 0 after a round.
type wstandby struct {
	inc   job.Incarnation
	run   int // of its lamd
	epoch job.Epoch
}

// standBy brings a standby forward.
func (w *world) standBy(n *wnode, a Standby) Done {
	if a.Spec.Boot != n.boot || n.pods[a.Pod] != nil || n.barren || n.standbys[a.Pod].inc > a.Spec.Incarnation {
		return conflict("no standby here")
	}
	d := fine()
	if a.From == "" {
		if im, ok := n.images[imageKey{a.Epoch, a.Pod}]; !ok || im.bad {
			return conflict("no image to follow")
		}
		if !w.law.committed[a.Epoch] {
			w.fail("a standby follows epoch %d, which is not committed", a.Epoch)
		}
	} else {
		from := w.reach(n, a.From)
		if from == nil || from.pods[a.Pod] == nil {
			return Done{Failure: &apierror.Error{Code: apierror.NotNow, Text: "the pod does not answer"}}
		}
		if p := from.pods[a.Pod]; a.Epoch == 0 && p.state != "running" || a.Epoch != 0 && (p.state != "still" || p.epoch != a.Epoch) {
			return conflict("no outline while " + p.state)
		}
		if d.Reply.Bytes = 1 << (20 + w.rnd.IntN(10)); a.Most > 0 && d.Reply.Bytes > a.Most {
			d.Reply.Bytes = 0
		}
	}
	n.standbys[a.Pod] = wstandby{a.Spec.Incarnation, n.run, a.Epoch}
	return d
}

// liveOp carries out the ops that differ in a move; ok is false for the others.
//
//	captured -> still -> stopped -> rebuilt -> running
func (w *world) liveOp(p *wpod, q podapi.PhaseRequest, r turn) (d Done, ok bool) {
	key := imageKey{q.Epoch, p.spec.Placement.Pod}
	switch stands := p.state == "still" && p.epoch == q.Epoch; {
	case q.Op == podapi.OpResume && p.state == "captured" && r == p.turn:
		p.state = "still"
		w.after(time.Duration(q.DeadlineMS)*time.Millisecond, func() {
			if !p.dead && p.state == "still" && p.turn == r {
				p.state, p.since, p.void = "running", w.now, r
			}
		})
	case q.Op == podapi.OpWrite && stands && r == p.turn:
		p.node.images[key] = p.taken[q.Epoch]
	case q.Op == podapi.OpStop && stands:
		p.begin(q, r)
		p.state = "stopped"
	case q.Op == podapi.OpRollback && p.state == "stopped" && r == p.turn && p.epoch == q.Epoch:
		if im := p.taken[q.Epoch]; im.progress != p.progress {
			w.fail("pod %d goes on from epoch %d, and has computed %v since", key.pod, q.Epoch, p.progress-im.progress)
		}
		w.goesOn(p, q, p.taken[q.Epoch])
		delete(p.taken, q.Epoch)
	case q.Op == podapi.OpRestore && p.state == "empty":
		im, have := p.node.images[key]
		if s := p.node.standbys[key.pod]; !have || im.bad || s != (wstandby{q.Incarnation, p.node.run, q.Epoch}) {
			return conflict("the memory is not here"), true
		}
		p.begin(q, r)
		w.goesOn(p, q, im)
	case slices.Contains([]podapi.Op{podapi.OpResume, podapi.OpWrite, podapi.OpStop, podapi.OpRollback, podapi.OpRestore}, q.Op):
		return conflict(string(q.Op) + " out of order: " + p.state), true
	default:
		return d, false
	}
	return p.answer(q), true
}

// goesOn has a pod whole at a live epoch.
func (w *world) goesOn(p *wpod, q podapi.PhaseRequest, im wimage) {
	if w.law.moved[q.Epoch] != q.Incarnation || im.attempt != w.law.epochs[q.Epoch].attempt {
		w.fail("pod %d goes on from epoch %d, which the log has not committed for incarnation %d", p.spec.Placement.Pod, q.Epoch, q.Incarnation)
	}
	p.state, p.whole, p.progress = "rebuilt", q.Epoch, im.progress
	p.passed, p.waits, p.asked = im.passed, im.waits, 0
	p.cut, p.ended = im, false
}

// faultInMove drains some node for a while, and draws a fault for the time of the move, if that is before calm.
func (w *world) faultInMove(calm time.Duration) {
	id := w.order[w.rnd.IntN(len(w.order))].id
	w.drain(id)
	w.after(w.delay(1000, 5000), func() { w.undrain(id) })
	w.after(w.delay(0, 1500), func() {
		if w.now < calm {
			w.fault()
		}
	})
}

// moveWorld is stepWorld with standbys, right after a checkpoint and a while later the drain of n2.
func moveWorld(seed uint64, trace *strings.Builder) *world {
	w := newWorld(seed, 4, 2)
	w.trace, w.work, w.standbys = trace, 10*time.Second, true
	spec := simSpec(8, 3*time.Second)
	if seed%2 == 1 {
		undo(&spec)
	}
	w.start(spec)
	w.run(time.Minute, func() bool { return w.commits > 1 })
	w.run(w.now+time.Second, w.ended)
	return w
}

// actionsOfFailedCheckpoint is about how many actions precede the move in a fullWorld.
const actionsOfFailedCheckpoint = 25

// fullWorld is moveWorld for a job that has no checkpoint, as the disk of n2 has been full from the start.
func fullWorld(seed uint64, trace *strings.Builder) *world {
	w := newWorld(seed, 4, 2)
	w.trace, w.work, w.standbys, w.nodes["n2"].full = trace, 10*time.Second, true, true
	spec := simSpec(8, 3*time.Second)
	if seed%2 == 1 {
		undo(&spec)
	}
	w.start(spec)
	w.run(w.now+5*time.Second, w.ended)
	return w
}

// Pods leave a node on which no checkpoint can be stored, and are protected afterwards.
func TestMoveFromFullDisk(t *testing.T) {
	for seed := range uint64(6) {
		var trace strings.Builder
		w := fullWorld(seed, &trace)
		w.drain("n2")
		w.run(w.now+time.Minute, func() bool { return len(w.answers) > 0 })
		if w.bad != nil || len(w.answers) == 0 || w.answers[0].Failure != nil || w.moves != 1 || w.commits != 0 {
			t.Fatalf("%v: %d moves, %d commits\n%s", w.bad, w.moves, w.commits, tail(trace.String(), 150))
		}
		if err := w.finish(); err != nil || w.commits == 0 || len(w.st.Jobs[1].Bills) != 1 {
			t.Fatalf("%v: %d commits\n%s", err, w.commits, tail(trace.String(), 150))
		}
	}
}

// A drain takes no checkpoint and no rank back, and touches only the memory of the pod that moves.
func TestMoveRepeatsNothing(t *testing.T) {
	for seed := range uint64(6) {
		var trace strings.Builder
		w := moveWorld(seed, &trace)
		if !strings.Contains(trace.String(), "standby of pod 0 on n5") {
			t.Errorf("no spare is warm:\n%s", tail(trace.String(), 40))
		}
		trace.Reset()
		commits := w.commits
		w.drain("n2")
		w.run(w.now+time.Minute, func() bool { return len(w.answers) > 0 })
		j := w.st.Jobs[1]
		if w.bad != nil || w.answers[0].Failure != nil || j.Pods[1].Node == "n2" || w.commits != commits || len(j.Bills) != 1 || w.moves != 1 {
			t.Fatalf("%v: %d commits, bills %v\n%s", w.bad, w.commits, j.Bills, &trace)
		}
		if lost, ok := j.Bills[0].MS["lost_work"]; !ok || lost != 0 || j.Missed != 0 || j.Unprotected != "" || w.nodes["n2"].pods[1] != nil {
			t.Errorf("bill %v, unprotected %q, old pod %v", j.Bills[0], j.Unprotected, w.nodes["n2"].pods[1])
		}
		if n := strings.Count(trace.String(), "  write pod"); n != 1 {
			t.Errorf("%d pods were written\n%s", n, &trace)
		}
		if err := w.finish(); err != nil {
			t.Fatal(err)
		}
	}
}

// A checkpoint that is asked for does not wait for a move, which follows it.
func TestMoveGivesWay(t *testing.T) {
	var trace strings.Builder
	w := moveWorld(1, &trace)
	commits, asked := w.commits, false
	w.onLine = func(line string) {
		if !asked && strings.Contains(line, "standby of pod 1") {
			asked = true
			w.after(0, func() { w.user(Verb{Kind: VerbCheckpoint}) })
		}
	}
	w.drain("n2")
	w.run(w.now+time.Minute, func() bool { return w.commits > commits })
	before := w.moves
	w.run(w.now+time.Minute, func() bool { return w.st.Jobs[1].Recoveries > 0 })
	if w.bad != nil || !asked || before != 0 || w.moves != 1 {
		t.Errorf("%v: %d moves before the checkpoint, %d in all\n%s", w.bad, before, w.moves, tail(trace.String(), 150))
	}
}

// Where no standby can be built, the pods leave from a checkpoint.
func TestMoveFallsBackOnACheckpoint(t *testing.T) {
	var trace strings.Builder
	w := moveWorld(1, &trace)
	w.nodes["n5"].barren, w.nodes["n6"].barren = true, true
	w.onLine = func(line string) {
		if strings.Contains(line, "move.abandoned") {
			w.nodes["n5"].barren, w.nodes["n6"].barren = false, false
		}
	}
	w.drain("n2")
	w.run(w.now+time.Minute, func() bool { return w.st.Jobs[1].Recoveries > 0 })
	if j := w.st.Jobs[1]; w.bad != nil || j.Pods[1].Node == "n2" || w.moves != 0 || j.Bills[0].Epoch != j.Newest().Epoch || w.commits != 3 {
		t.Errorf("%v: %d moves, %d commits\n%s", w.bad, w.moves, w.commits, tail(trace.String(), 150))
	}
}

// TestFaultAtEveryStepOfAMove lets every kind of fault strike at every action of a move. The job ends as if
// nothing had happened.
func TestFaultAtEveryStepOfAMove(t *testing.T) {
	tier.Cluster(t)
	off := scheduler.Command{Drain: &scheduler.Drain{Nodes: []job.NodeID{"n2"}, Off: true}}
	faults := map[string]func(w *world, target job.NodeID){
		"drain cancelled":    func(w *world, _ job.NodeID) { _ = w.apply(off); w.toLeaders(nil) },
		"another is drained": func(w *world, _ job.NodeID) { w.drain("n3") },
		"target is drained":  func(w *world, n job.NodeID) { w.drain(n) },
		"suspended":          func(w *world, _ job.NodeID) { w.user(Verb{Kind: VerbSuspend}); w.after(3*time.Second, w.wake) },
		"a checkpoint":       func(w *world, _ job.NodeID) { w.user(Verb{Kind: VerbCheckpoint}) },
		"an urgent job":      func(w *world, _ job.NodeID) { w.urgent(3 * time.Second) },
		"a rank that moves":  func(w *world, _ job.NodeID) { w.kill("n2", "rank") },
		"another pod":        func(w *world, _ job.NodeID) { w.kill("n3", "pod") },
		"an outage":          func(w *world, _ job.NodeID) { w.outage(3 * time.Second) },
	}
	for role, id := range map[string]job.NodeID{"source": "n2", "target": "", "leader": "n1", "another": "n3"} {
		for name, fault := range map[string]func(*world, job.NodeID){
			"crashes": func(w *world, n job.NodeID) { w.crash(n, false) }, "is cut off": func(w *world, n job.NodeID) { w.crash(n, true) },
			"restarts lamd": (*world).restartLamd, "blinks": func(w *world, n job.NodeID) { w.blink(n, 1500*time.Millisecond) },
		} {
			faults[role+" "+name] = func(w *world, target job.NodeID) {
				if id != "" {
					target = id
				}
				fault(w, target)
			}
		}
	}
	for name, fault := range faults {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			for n, struck := 1, true; struck; n++ {
				var err error
				for _, begin := range []func(uint64, *strings.Builder) *world{fullWorld, moveWorld} {
					if struck, err = strikeMove(begin, n, fault, nil); err != nil {
						var trace strings.Builder
						_, _ = strikeMove(begin, n, fault, &trace)
						t.Fatalf("at action %d: %v\n%s", n, err, tail(trace.String(), 300))
					}
				}
				if !struck && n < 20 {
					t.Errorf("a move has only %d actions", n)
				}
			}
		})
	}
}

// strikeMove plays a drain with a fault at its n-th action.
func strikeMove(begin func(uint64, *strings.Builder) *world, n int, fault func(*world, job.NodeID), trace *strings.Builder) (struck bool, err error) {
	w := begin(uint64(n), trace)
	at, target := w.actions+n, w.st.Jobs[1].Pods[1].Intended
	if w.nodes["n2"].full {
		at += actionsOfFailedCheckpoint
	}
	w.onAction = func() {
		if w.actions == at && w.st.Jobs[1].Recoveries == 0 {
			struck = true
			w.after(0, func() { fault(w, target) })
		}
	}
	w.drain("n2")
	if err := w.finish(); err != nil {
		return struck, err
	}
	if j := w.st.Jobs[1]; *j.ExitCode != 0 {
		return struck, fmt.Errorf("ended with %d: %s", *j.ExitCode, j.Reason)
	}
	return struck, nil
}

package machine

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/batch/internal/system"
)

const (
	never = system.Unlimited
	grace = 30 * time.Second
)

// world is a job under a batch system, with all that may happen to it. The seed decides what does, and when.
type world struct {
	*rand.Rand
	t      *testing.T
	log    []string
	policy Policy
	calm   bool // only time limits pass, so the job has to finish

	limit, work, maxTime time.Duration
	maxRuns              int
	status               unix.WaitStatus // of the program's own end
	trapsTerm            bool            // it exits with 0 at SIGTERM
	signalsAll, refuses  bool            // of the site

	stored, used        time.Duration // work in the newest checkpoint; time in all runs
	runs                int
	finished, cancelled bool
	run
}

// run is the part of a world that lasts for one run.
type run struct {
	state                                      State
	now, from, killAt                          time.Duration
	due                                        []happening
	inbox                                      []Event
	outlook                                    system.Outlook
	saving                                     *happening
	alive, ownEnd, disturbed, silent, replayed bool
	outcome                                    Outcome
}

type happening struct {
	at time.Duration
	do func()
}

func (w *world) chance(in int) bool                 { return w.IntN(in) == 0 }
func (w *world) upTo(d time.Duration) time.Duration { return time.Duration(w.Int64N(int64(d) + 1)) }
func (w *world) after(d time.Duration, do func())   { w.due = append(w.due, happening{w.now + d, do}) }
func (w *world) send(e Event)                       { w.inbox = append(w.inbox, e) }

func (w *world) check(holds bool, text string) {
	if !holds {
		w.t.Fatalf("%s\n%+v\n%s", text, w.policy, strings.Join(w.log[max(0, len(w.log)-25):], "\n"))
	}
}

func newWorld(t *testing.T, seed uint64) *world {
	w := &world{Rand: rand.New(rand.NewPCG(seed, 0)), t: t}
	w.policy = Policy{Form: Call{}, Interval: time.Minute + w.upTo(5*time.Minute), InJob: true, Cluster: w.chance(3)}
	if w.chance(2) {
		w.policy.Form = Script{}
	}
	w.policy.Scratch, w.policy.MustExit = !w.policy.Cluster, !w.policy.Cluster && w.chance(4)
	w.limit, w.calm = 2*time.Minute+w.upTo(3*time.Minute), w.chance(5)
	w.work, w.status = w.upTo(4*w.limit), unix.WaitStatus(w.IntN(2)<<8)
	w.trapsTerm, w.signalsAll = !w.policy.Cluster && w.chance(2), w.chance(2)
	if w.refuses = !w.calm && w.chance(10); !w.calm && w.chance(3) {
		w.maxRuns, w.maxTime = w.IntN(4), w.upTo(3*w.limit)
	}
	return w
}

func (w *world) exit(e Exited, own bool) {
	if w.alive {
		w.alive, w.ownEnd = false, own
		w.after(w.upTo(SignalSpread), func() { w.send(e) })
	}
}

func (w *world) terminate() {
	if w.trapsTerm {
		w.after(w.upTo(time.Second), func() { w.exit(Exited{}, false) })
	} else {
		w.exit(Exited{Status: unix.WaitStatus(unix.SIGTERM)}, false)
	}
}

// endRun has the batch system signal the job, and kill it after the grace time.
func (w *world) endRun(fate system.Fate) {
	if w.cancelled || fate == system.Ending && w.outlook.Fate != system.Running {
		return
	}
	w.outlook.Fate, w.cancelled, w.killAt = fate, fate == system.Cancelled, min(w.killAt, w.now+grace)
	w.after(w.upTo(SignalSpread), func() { w.send(Signal{Number: unix.SIGTERM}) })
	if w.signalsAll {
		w.disturbed = true
		w.terminate()
	}
}

// planFaults puts some faults close to each other, and often to the time limit or the program's end.
func (w *world) planFaults() {
	around := []time.Duration{w.upTo(w.limit), w.limit - 2*Reserve, max(0, w.work-w.from-time.Second)}[w.IntN(3)]
	faults := []func(){
		func() { w.endRun(system.Ending) },
		func() { w.endRun(system.Returning) },
		func() { w.endRun(system.Cancelled) },
		func() { w.endRun(system.Returning); w.killAt = w.now }, // the node dies
		func() { w.exit(Exited{Status: unix.WaitStatus(unix.SIGKILL)}, false) },
		func() { w.exit(Exited{Fault: NodesLost}, false) },
		func() { w.silent = true; w.after(w.upTo(time.Minute), func() { w.silent = false }) },
		func() { w.send(Signal{Number: unix.SIGUSR1}) },
		func() { w.send(Requested{}) },
		func() { w.send(StepBegan{}) },
	}
	spread := []time.Duration{SignalSpread, 2 * time.Second, grace}[w.IntN(3)]
	for range w.IntN(4) {
		w.after(around+w.upTo(spread), faults[w.IntN(len(faults))])
	}
}

// pass lets time go by until then, or with untilEvent until there is one.
func (w *world) pass(then time.Duration, untilEvent bool) {
	for !untilEvent || len(w.inbox) == 0 {
		slices.SortStableFunc(w.due, func(a, b happening) int { return cmp.Compare(a.at, b.at) })
		if len(w.due) == 0 || w.due[0].at > min(then, w.killAt) {
			w.now = max(w.now, min(then, w.killAt))
			return
		}
		h := w.due[0]
		w.now, w.due = max(w.now, h.at), w.due[1:]
		h.do()
	}
}

func (w *world) playRun() {
	w.runs++
	w.policy.TimeLeft, w.policy.LastRun = cmp.Or(w.maxTime, never)-w.used, w.runs == w.maxRuns
	w.run = run{state: New(w.policy), from: w.stored, killAt: never, alive: true, inbox: []Event{Started{}}}
	w.after(w.work-w.from, func() { w.exit(Exited{Status: w.status}, true) })
	w.after(w.limit, func() { w.endRun(system.Ending) })
	if !w.calm {
		w.planFaults()
	}
	for steps := 0; w.outcome == "" && w.now < w.killAt; steps++ {
		w.check(steps < 1000, "the machine spins")
		var e Event = Tick{}
		if w.pass(w.now+min(w.state.Wait(w.now), time.Hour), true); len(w.inbox) > 0 {
			i := w.IntN(len(w.inbox))
			e = w.inbox[i]
			w.inbox = slices.Delete(w.inbox, i, i+1)
		}
		for e != nil && w.now < w.killAt {
			e = w.step(e)
		}
	}
	w.used += w.now
}

func (w *world) step(e Event) (reply Event) {
	if _, ok := e.(Checkpointed); ok {
		w.saving = nil
	}
	var actions []Action
	w.state, actions = Step(w.state, w.now, e)
	w.log = append(w.log, fmt.Sprintf("run %d, %v: %T%+[3]v -> %#v", w.runs, w.now, e, actions))
	for _, a := range actions {
		w.check(reply == nil && w.outcome == "", "an action follows a question or the end")
		reply = w.perform(a)
	}
	return reply
}

func (w *world) perform(a Action) Event {
	switch a := a.(type) {
	case Ask:
		return w.answer(a)
	case Checkpoint:
		w.checkpoint(a.Last)
	case Join:
		w.check(w.saving != nil, "no checkpoint is under way")
		if !a.Abort {
			w.pass(w.saving.at, false)
		}
		if i := slices.IndexFunc(w.inbox, func(e Event) bool { _, is := e.(Checkpointed); return is }); i >= 0 {
			defer func() { w.inbox = slices.Delete(w.inbox, i, i+1) }()
			return w.inbox[i]
		}
		return Checkpointed{Failed: true, Aborted: true}
	case Measure:
		return Measured{}
	case Forward:
		if a.Signal == unix.SIGTERM {
			w.check(w.cancelled, "the program is terminated")
			w.terminate()
		}
	case NoteCancel:
		w.check(w.cancelled, "a cancellation is noted")
	case Stop:
		w.check(w.saving == nil, "stopped during a checkpoint")
		w.alive = false
		return Stopped{Progress: w.stored > 0}
	case Finish:
		w.check(w.ownEnd && a.Status == w.status, "the end of the run is taken for the program's")
		w.finished, w.replayed = true, a.Replayed
		return Stopped{}
	case Requeue:
		return Requeued{w.requeue(a)}
	case End:
		w.check(w.saving == nil, "ended during a checkpoint")
		w.check(a.Outcome != Discarded || w.cancelled, "the job is discarded")
		w.check(a.Outcome != Continues || w.cancelled || w.outlook.Fate == system.Returning, "no run follows")
		w.check(a.Outcome != Finished || !w.state.returns(), "the next run would start from the beginning")
		w.check(a.Outcome != TooEarly || w.stored == 0, "a stored job is given up")
		w.outcome = a.Outcome
	}
	return nil
}

func (w *world) answer(q Ask) Answer {
	a := Answer{}
	if !q.Local {
		a.Latency = w.upTo(time.Second)
	}
	w.pass(w.now+q.After+a.Latency, false)
	if a.Answered = !q.Local && !w.silent; a.Answered {
		if a.Outlook = (system.Outlook{Fate: w.outlook.Fate, Grace: grace}); w.outlook.Fate == system.Running {
			a.Outlook.Left = w.limit - w.now
		}
	}
	_, isScript := w.policy.Form.(Script)
	a.Disturbed, a.Progress = w.disturbed && (isScript || w.policy.MustExit), w.stored > 0
	a.Catches, a.DiesOfTerm = w.alive && w.trapsTerm, w.alive && !w.trapsTerm
	return a
}

func (w *world) checkpoint(last bool) {
	w.check(w.saving == nil, "two checkpoints at once")
	done, work := Checkpointed{Took: time.Second + w.upTo(time.Second), Failed: !w.alive || w.disturbed, Disturbed: w.disturbed}, w.from+w.now
	if !w.calm && w.chance(4) {
		done.Failed, done.Took = done.Failed || w.chance(2), w.upTo(time.Minute)
	}
	h := &happening{at: w.now + done.Took}
	w.saving = h
	w.after(done.Took, func() {
		if w.saving != h { // aborted
			return
		}
		if done.Failed = done.Failed || !w.alive; !done.Failed {
			if w.stored = work; last {
				w.exit(Exited{Status: unix.WaitStatus(unix.SIGKILL)}, false)
			}
		}
		w.send(done)
	})
}

func (w *world) requeue(a Requeue) RequeueResult {
	switch {
	case w.silent:
		return Unanswered
	case w.cancelled:
		return JobCancelled
	case w.outlook.Fate == system.Returning:
		return Granted
	case w.refuses && a.OrSuccessor:
		return SuccessorSubmitted
	case w.refuses:
		return Refused
	}
	w.check(!w.policy.LastRun, "requeued beyond the limit")
	w.check(w.stored > 0 || w.finished || w.state.exit.Fault == NodesLost, "requeued without progress")
	w.endRun(system.Returning)
	return Granted
}

func TestSimulation(t *testing.T) {
	seen := map[Outcome]int{}
	for seed := range uint64(5000) {
		w := newWorld(t, seed)
		w.log = []string{fmt.Sprint("seed ", seed)}
		for again := true; again; again = w.outlook.Fate == system.Returning && !w.finished && !w.state.atLimit() {
			w.playRun()
			seen[w.outcome]++
			w.check(w.runs < 50, "the job never ends")
			w.check(!w.calm || w.outcome != "", "an undisturbed run is killed")
			w.check(!w.alive || w.now-3*overtime < w.policy.TimeLeft, "the program runs beyond the job's limit")
		}
		w.check(!w.calm || w.finished, "an undisturbed job does not finish")
	}
	for _, o := range []Outcome{"", Finished, Continues, Discarded, Killed, AtLimit, TooEarly, HandedOver} {
		if seen[o] == 0 {
			t.Errorf("no run ended as %q: %v", o, seen)
		}
	}
}

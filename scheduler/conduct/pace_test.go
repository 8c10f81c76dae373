package conduct

import (
	"testing"
	"time"

	"github.com/lampause/lampause/internal/base/cost"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/scheduler"
)

// costWorld has a job on n1 and n2 with the spare n3, each with a machine unless none are given.
func costWorld(spec job.Spec, cpu cpuModel, machines ...*job.Machine) *world {
	w := newWorld(1, 2, 1)
	w.work, w.measures, w.standbys, w.fixed, w.cpu = 24*time.Hour, true, true, true, cpu
	for i, m := range machines {
		was := w.st.Nodes[w.order[i].id]
		_ = w.apply(scheduler.Command{Join: &scheduler.Join{Node: was.ID, Addr: was.Addr, Boot: 1, Session: 2, Role: was.Role, Slots: was.Slots, Machine: m}})
	}
	w.start(spec)
	return w
}

func autoSpec(least time.Duration) job.Spec {
	spec := simSpec(4, least)
	spec.CkptAuto = true
	return spec
}

func on(kernel, cpus string) *job.Machine { return &job.Machine{Kernel: kernel, CPUs: cpus} }

func never() bool { return false }

// measured plays until the log has the cost of an epoch.
func (w *world) measured(t *testing.T, e job.Epoch) cost.Parts {
	t.Helper()
	w.run(w.now+time.Hour, func() bool { return w.st.Jobs[1].Cost.Epoch >= e })
	for _, ev := range w.st.Events {
		if ev.Name == "checkpoint.cost" && ev.Epoch == e && w.bad == nil {
			part := func(key string) time.Duration { return cost.FromMS(ev.Data[key].(float64)) }
			return cost.Parts{Stall: part("stall_ms"), Wall: part("wall_ms"), CPU: part("cpu_ms")}
		}
	}
	t.Fatalf("epoch %d has no cost: %v", e, w.bad)
	return cost.Parts{}
}

// All work on the ranks' cores counts, also after the commit, and no other.
func TestCostOfCheckpoint(t *testing.T) {
	const ms = time.Millisecond
	cpu := cpuModel{write: 100 * ms, copy: 30 * ms, standby: 400 * ms, drop: 5 * ms}
	for name, c := range map[string]struct {
		spare *job.Machine
		warm  string
		want  time.Duration
	}{
		"a spare with its own cores": {on("b", "0-1"), "", 2 * (cpu.write + cpu.drop)},
		"a spare on the same cores":  {on("a", "0-1"), "", 2*(cpu.write+cpu.copy) + 3*cpu.drop},
		"and warm":                   {on("a", "0-1"), job.WarmSpareAlways, 2*(cpu.write+cpu.copy+cpu.standby) + 3*cpu.drop},
	} {
		spec := simSpec(4, 10*time.Second)
		spec.WarmSpare = c.warm
		w := costWorld(spec, cpu, on("a", "0-1"), on("a", "0-1"), c.spare)
		got := w.measured(t, 3) // the first that supersedes one
		j := w.st.Jobs[1]
		if got.CPU != c.want || got.Stall == 0 || (cost.FromMS(j.Cost.LatestMS())-got.Total()).Abs() > ms {
			t.Errorf("%s: %+v, want %v of CPU time; the log has %+v", name, got, c.want, j.Cost)
		}
		if j.Interval() != spec.CkptInterval || w.now > 35*time.Second {
			t.Errorf("%s: a named interval has become %v; the third checkpoint ended at %v", name, j.Interval(), w.now)
		}
	}
}

// A node that does not tell its CPU time counts as busy throughout.
func TestCostWithoutReading(t *testing.T) {
	w := costWorld(simSpec(4, 10*time.Second), cpuModel{})
	w.run(time.Minute, func() bool {
		return w.leader().core.jobs[1].pace.meter != nil && !w.leader().core.jobs[1].pace.meter.open()
	})
	w.nodes["n2"].lamd = false
	w.after(400*time.Millisecond, func() { w.nodes["n2"].lamd = true })
	if got := w.measured(t, 1); got.CPU != got.Wall || got.Wall == 0 {
		t.Errorf("%+v", got)
	}
}

// A checkpoint counts although a recovery ends its measurement.
func TestCostBeforeRecovery(t *testing.T) {
	spec := simSpec(4, 10*time.Second)
	spec.WarmSpare = job.WarmSpareAlways
	w := costWorld(spec, cpuModel{}, on("a", "0-1"), on("a", "0-1"), on("a", "0-1"))
	w.run(time.Minute, func() bool { return w.leader().core.jobs[1].pace.meter != nil })
	w.leader().core.jobs[1].pace.meter.hold() // work that outlasts the loss
	w.crash(w.st.Jobs[1].Pods[1].Node, false)
	if got := w.measured(t, 1); got.Stall == 0 || got.CPU != got.Wall || w.st.Jobs[1].Incarnation < 2 {
		t.Errorf("%+v in incarnation %d", got, w.st.Jobs[1].Incarnation)
	}
}

// A job whose checkpoints lose 2.3 s, and the first 4 s, keeps its 2 % over 20 minutes: although the estimate is only
// 0.7 of that, and idle daemons take 0.4 %.
func TestDefaultKeepsItsBudget(t *testing.T) {
	const span, first, later, idle = 20 * time.Minute, 4 * time.Second, 2300 * time.Millisecond, 0.004
	spec := autoSpec(30 * time.Second)
	seen := func(lost time.Duration) cpuModel { return cpuModel{write: lost * 7 / 10 / 2, copy: lost} } // two pods write; the spare has its own cores
	w := costWorld(spec, seen(first))
	w.measured(t, 1)
	w.cpu = seen(later)
	w.run(span, never)
	lost := first + time.Duration(w.commits-1)*later + time.Duration(idle*float64(span))
	if ratio := float64(span) / float64(span-lost); ratio > 1.02 || w.commits < 6 || w.bad != nil {
		t.Errorf("%d checkpoints slow the job by %.4f (%v)", w.commits, ratio, w.bad)
	}
}

// Checkpoints on the nodes leave room for those that a client has stored, and for their copies.
func TestStoresShareTheBudget(t *testing.T) {
	const span, every = 3 * time.Hour, 10 * time.Minute
	w := costWorld(autoSpec(30*time.Second), cpuModel{write: 500 * time.Millisecond, copy: 500 * time.Millisecond})
	for at := every; at < span; at += every {
		w.run(at, never)
		w.user(Verb{Kind: VerbCheckpoint})
		w.run(at+20*time.Second, never)
		_ = w.apply(scheduler.Command{Charge: &scheduler.Charge{Job: 1, Epoch: w.st.Jobs[1].Newest().Epoch, Store: true, MS: 2500}})
		w.toLeaders(nil)
	}
	w.run(span, never)
	if share := w.st.Jobs[1].Cost.TotalMS / ms(span); share > 1.03/cost.Payback || share < 0.9/cost.Payback || w.bad != nil {
		t.Errorf("%d checkpoints took %.4f of the time (%v)", w.commits, share, w.bad)
	}
}

// Checkpoints become rarer as soon as one was expensive, also under a new leader, and as frequent as at first
// when they are cheap again.
func TestPace(t *testing.T) {
	w := newWorld(1, 4, 2)
	w.work, w.measures, w.cpu = time.Hour, true, cpuModel{write: 100 * time.Millisecond, copy: 400 * time.Millisecond}
	spec := simSpec(8, 10*time.Second)
	spec.CkptAuto = true
	w.start(spec)
	every := func() time.Duration { return w.st.Jobs[1].Interval() }
	newest := func() job.Epoch { return w.st.Jobs[1].LastEpoch }
	w.run(30*time.Second, never)
	if e := every(); e < 40*time.Second || e > 50*time.Second || newest() != 1 {
		t.Fatalf("a checkpoint costs 400 ms and its stall: every %v, and %d were taken", e, newest())
	}
	w.crash("n1", false) // the leader
	w.run(150*time.Second, never)
	if e := every(); e < 40*time.Second || newest() > 4 {
		t.Errorf("under the next leader: every %v, and %d were taken", e, newest())
	}
	w.cpu = cpuModel{}
	w.run(10*time.Minute, never)
	if e := every(); e != spec.CkptInterval || w.bad != nil {
		t.Errorf("they cost nothing any more: every %v (%v)", e, w.bad)
	}
}

// TestLife: what was seen soon counts more than what is expected of nodes.
func TestLife(t *testing.T) {
	l := NewLeader(Config{}, 1, 0)
	var st *scheduler.State
	for i, n := range []job.NodeID{"n1", "n2", "n3", "n4"} {
		st, _ = scheduler.Step(st, uint64(i+1), scheduler.Command{Join: &scheduler.Join{Node: n, Boot: 1, Slots: 1}})
	}
	l.Step(0, Committed{State: st})
	if got := l.life(4); got.Round(time.Hour) != 365*24*time.Hour/4 {
		t.Errorf("nothing was seen: %v", got)
	}
	st, _ = scheduler.Step(st, 9, scheduler.Command{DeclareDead: &scheduler.DeclareDead{Nodes: []scheduler.NodeRef{{Node: "n4", Boot: 1}}}})
	l.Step(24*time.Hour, Committed{State: st})
	if got := l.life(4); got < 8*24*time.Hour || got > 9*24*time.Hour {
		t.Errorf("one of four died within a day: %v", got)
	}
}

// TestIntervalOutlastsALeader: what has passed of the interval counts under the next leader,
// unless it is told of another epoch or incarnation than the job has.
func TestIntervalOutlastsALeader(t *testing.T) {
	const every = time.Minute
	for _, c := range []struct {
		what  string
		wrong func(*Unsaved)
		want  time.Duration
	}{
		{"two thirds have passed", func(*Unsaved) {}, every / 3},
		{"it is overdue", func(u *Unsaved) { u.For = time.Hour }, Config{}.withDefaults().CkptRetry},
		{"an older epoch", func(u *Unsaved) { u.Epoch-- }, every},
		{"an older incarnation", func(u *Unsaved) { u.Incarnation-- }, every},
	} {
		w := newWorld(1, 4, 2)
		w.work = time.Hour
		w.start(simSpec(8, every))
		w.run(every+2*every/3, func() bool { return false })
		j := w.st.Jobs[1]
		l := NewLeader(Config{}, w.term+1, 0)
		l.Step(0, Committed{State: w.st})
		u := Unsaved{Job: 1, Incarnation: j.Incarnation, Epoch: j.Newest().Epoch, For: 2 * every / 3}
		c.wrong(&u)
		l.Step(0, u)
		if got := l.jobs[1].schedule.at; got != c.want {
			t.Errorf("%s: the next checkpoint in %v, want %v", c.what, got, c.want)
		}
	}
}

// TestPaceInCommonDir: an automatic interval writes nothing to a shared file system by itself; one that the user has
// chosen does.
func TestPaceInCommonDir(t *testing.T) {
	for _, auto := range []bool{true, false} {
		s := newStepped(t, 1, func(sp *job.Spec) { sp.CkptInterval, sp.CkptAuto = time.Minute, auto })
		c := s.l.jobs[1]
		s.l.cfg.CommonDir = true
		if c.planCheckpoint(s.now); c.schedule.at == s.now+time.Minute == auto {
			t.Errorf("automatic %v: the next checkpoint is in %v", auto, c.schedule.at-s.now)
		}
	}
}

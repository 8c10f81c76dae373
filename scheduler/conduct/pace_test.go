package conduct

import (
	"testing"
	"time"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/scheduler"
)

func TestPaceFor(t *testing.T) {
	const year = 365 * 24 * time.Hour
	for _, c := range []struct {
		what       string
		cost, life time.Duration
		want       time.Duration
	}{
		{"nobody notices them", 50 * time.Millisecond, year / 4, 30 * time.Second},
		{"2 % of the run time", 1400 * time.Millisecond, year / 4, 70 * time.Second},
		{"1,000 nodes, much memory", time.Minute, year / 1000, 1945 * time.Second},
		{"nodes die all the time", 5 * time.Second, 10 * time.Minute, 77 * time.Second},
		{"nodes die faster than that", 5 * time.Second, time.Minute, 30 * time.Second},
		{"never too rare", 10 * time.Minute, year, time.Hour},
	} {
		if got := paceFor(30*time.Second, c.cost, c.life); got != c.want {
			t.Errorf("%s: every %v, want %v", c.what, got, c.want)
		}
	}
}

// TestPace: checkpoints become rarer as soon as one was expensive, also under a new leader,
// and as frequent as at first when they are cheap again.
func TestPace(t *testing.T) {
	w := newWorld(1, 4, 2)
	w.work = time.Hour
	spec := simSpec(8, 3*time.Second)
	spec.CkptAuto = true
	w.costMS = 400
	w.start(spec)
	every := func() time.Duration { return w.st.Jobs[1].Interval() }
	newest := func() job.Epoch { return w.st.Jobs[1].LastEpoch }
	w.run(10*time.Second, func() bool { return false })
	if e := every(); e < 20*time.Second || e > 25*time.Second || newest() != 1 {
		t.Fatalf("a checkpoint costs 400 ms and its stall: every %v, and %d were taken", e, newest())
	}
	w.crash("n1", false) // the leader
	w.run(70*time.Second, func() bool { return false })
	if e := every(); e < 20*time.Second || newest() > 5 {
		t.Errorf("under the next leader: every %v, and %d were taken", e, newest())
	}
	w.costMS = 0
	w.run(10*time.Minute, func() bool { return false })
	if e := every(); e != 3*time.Second || w.bad != nil {
		t.Errorf("they cost nothing any more: every %v (%v)", e, w.bad)
	}
}

// TestLife: what was seen soon counts more than what is expected of nodes.
func TestLife(t *testing.T) {
	l := NewLeader(Config{Pair: pairAll}, 1, 0)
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
		l := NewLeader(Config{Pair: pairAll}, w.term+1, 0)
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

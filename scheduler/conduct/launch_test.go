package conduct

import (
	"fmt"
	"testing"
	"time"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/scheduler"
)

// The pods of many nodes on one machine are built a few at a time; on machines of their own, all at once.
func TestLaunchInWaves(t *testing.T) {
	const crowd, crowdWave = 20, 2
	for name, c := range map[string]struct{ pods, machines, atOnce int }{
		"a few on one machine": {crowd, 1, crowd},
		"many on one machine":  {crowd + 1, 1, crowdWave},
		"many on their own":    {crowd + 1, crowd + 1, crowd + 1},
	} {
		s := &stepped{watched: &watched{t: t, l: NewLeader(Config{}, 1, 0), now: time.Second}}
		s.refuse = s.later
		for i := range c.pods {
			s.log(scheduler.Command{Join: &scheduler.Join{
				Node: job.NodeID(fmt.Sprint("n", i+1)), Addr: "10.0.0.1", Boot: 1, Session: 1, Role: scheduler.Compute, Slots: 1,
				Machine: &job.Machine{Kernel: fmt.Sprint(i % c.machines), Cores: crowdWave},
			}})
		}
		s.log(scheduler.Command{Submit: &scheduler.Submit{Spec: simSpec(c.pods, 0)}})
		s.tell(Committed{State: s.st})
		for p := range c.pods {
			if want := min(c.atOnce, c.pods-p); len(s.open) != want {
				t.Fatalf("%s: %d starts are open after %d, want %d", name, len(s.open), p, want)
			}
			s.answer(Done{}, fmt.Sprint("start ", p))
		}
		if j := s.job(); j.State != job.Running {
			t.Errorf("%s: the job is %s", name, j.State)
		}
	}
}

// A request that hangs keeps the next one waiting for turnMax at most, and the time limit of that one begins
// with its turn.
func TestATurnEnds(t *testing.T) {
	l := NewLeader(Config{}, 1, 0)
	l.Step(0, Committed{State: &scheduler.State{}})
	l.atOnce = 2
	s := &scope{}
	for range 5 {
		l.request(s, time.Minute, time.Minute, func(ref Ref, timeout time.Duration) Action { return KillPod{Ref: ref, Timeout: timeout} }, func(Done) {})
	}
	first := l.Step(0, Tick{})
	if at, _ := l.Next(); len(first) != 2 || at != turnMax {
		t.Fatalf("%d requests at first, and the next at %v", len(first), at)
	}
	next := l.Step(turnMax, Tick{})
	if len(next) != 2 || next[0] != (KillPod{Ref: 3, Timeout: time.Minute}) {
		t.Errorf("then %+v", next)
	}
	s.over = true
	if last := l.Step(2*turnMax, Tick{}); len(last) != 0 || len(l.paced) != 0 {
		t.Errorf("after the end of the scope: %+v", last)
	}
}

package conduct

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/api/podapi"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/scheduler"
)

// stepped is a watched job whose pods and nodes answer when the test says so.
type stepped struct {
	*watched
	open []Action
}

func newStepped(t *testing.T, epochs int, change func(*job.Spec)) *stepped {
	s := &stepped{watched: newWatched(t, epochs, change)}
	s.refuse = s.later
	return s
}

// later keeps what is not answered at once.
func (s *stepped) later(a Action) *apierror.Error {
	if _, ok := a.(Propose); ok {
		return nil
	}
	s.open = append(s.open, a)
	return &apierror.Error{}
}

func refOf(a Action) Ref {
	switch a := a.(type) {
	case StartPod:
		return a.Ref
	case KillPod:
		return a.Ref
	case Call:
		return a.Ref
	case Copy:
		return a.Ref
	case Seal:
		return a.Ref
	}
	return 0
}

// text names a request.
func text(a Action) string {
	switch a := a.(type) {
	case StartPod:
		return fmt.Sprintf("start %d", a.Pod)
	case KillPod:
		return fmt.Sprintf("kill %d", a.Pod)
	case Call:
		return fmt.Sprintf("%s %d", a.Request.Op, a.Pod)
	case Copy:
		return fmt.Sprintf("copy %d", a.Pod)
	case Seal:
		return "seal " + string(a.Node)
	}
	return ""
}

func (s *stepped) find(what string) Action {
	s.t.Helper()
	i := len(s.open) - 1 // the newest try
	for i >= 0 && text(s.open[i]) != what {
		i--
	}
	if i < 0 {
		var have []string
		for _, a := range s.open {
			have = append(have, text(a))
		}
		s.t.Fatalf("nobody asked for %q; open: %s", what, strings.Join(have, ", "))
	}
	return s.open[i]
}

// answer answers requests that are open, by name.
func (s *stepped) answer(d Done, whats ...string) {
	s.t.Helper()
	for _, what := range whats {
		a := s.find(what)
		s.open = slices.DeleteFunc(s.open, func(o Action) bool { return refOf(o) == refOf(a) })
		d.Ref = refOf(a)
		s.tell(d)
	}
}

func (s *stepped) waits(what string) bool {
	return slices.ContainsFunc(s.open, func(a Action) bool { return text(a) == what })
}

// lose has n2 declared dead for certain: pod 1 goes to n3.
func (s *stepped) lose() {
	s.t.Helper()
	s.open = nil
	s.tell(Evidence{Node: life("n2", 1), Source: "power", Certain: true})
	s.until(s.now + s.l.cfg.Settle)
	if j := s.job(); j.State != job.Recovering || j.Pods[1].Node != "n3" {
		s.t.Fatalf("%+v", j)
	}
}

// rebuild answers what precedes the rollback of pod 0 and the restore of pod 1.
func (s *stepped) rebuild() {
	s.t.Helper()
	s.answer(Done{}, "stop 0", "kill 1", "start 1", "load 1", "copy 1")
}

func timed(name string, v float64) Done {
	return Done{Reply: &podapi.PhaseReply{TimesMS: map[string]float64{name: v}}}
}

// TestBillOfARecovery: what every phase cost.
func TestBillOfARecovery(t *testing.T) {
	s := newStepped(t, 0, func(sp *job.Spec) { sp.CkptInterval = time.Second })
	s.watched.refuse = nil
	s.until(2500 * time.Millisecond) // a checkpoint at 2 s
	if s.job().Newest() == nil {
		t.Fatal("no checkpoint")
	}
	s.refuse = s.later
	s.tell(Suspect{Node: life("n2", 1), Source: "reset", AgeMS: 10})
	s.until(s.now + 40*time.Millisecond)
	s.lose() // 100 ms later
	step := func(d time.Duration, done Done, whats ...string) {
		t.Helper()
		s.until(s.now + d)
		s.answer(done, whats...)
	}
	step(5*time.Millisecond, Done{}, "stop 0")
	step(2*time.Millisecond, Done{}, "kill 1")
	step(3*time.Millisecond, Done{}, "copy 1") // staged after 10
	step(10*time.Millisecond, Done{}, "start 1")
	step(20*time.Millisecond, timed("rewire", 3), "rollback 0")
	step(30*time.Millisecond, timed("rewire", 7), "restore 1")
	step(6*time.Millisecond, timed("refill", 2), "release 0")
	step(2*time.Millisecond, timed("refill", 1), "release 1")
	bills := s.job().Bills
	if len(bills) != 1 {
		t.Fatalf("%+v", s.job())
	}
	want := map[string]float64{
		"detect": 150, "agree": 0, "stop": 5, "stage": 10, "start": 13, "rollback": 35, "restore": 50,
		"rewire": 7, "refill": 2, "fence": 0, "release": 8, "total": 78, "lost_work": 490,
	}
	if d := cmp.Diff(want, bills[0].MS); d != "" {
		t.Error(d)
	}
}

// TestRecoveryThatFails asks for another one, without the pod, in place or not.
func TestRecoveryThatFails(t *testing.T) {
	broken := Done{Failure: &apierror.Error{Code: apierror.Impossible, Text: "broken"}}
	lost := Done{Reply: &podapi.PhaseReply{LostRanks: []job.Rank{1}}}
	for name, c := range map[string]struct {
		play func(*stepped)
		pods []job.PodIndex
		move bool
		text string
	}{
		"stop":           {func(s *stepped) { s.answer(broken, "stop 0") }, []job.PodIndex{0}, false, "stop: ranks [0 1] on n1: broken"},
		"stop, ranks":    {func(s *stepped) { s.answer(lost, "stop 0") }, []job.PodIndex{0}, false, "have ended since the checkpoint"},
		"rollback":       {func(s *stepped) { s.rebuild(); s.answer(broken, "rollback 0") }, []job.PodIndex{0}, false, "rollback"},
		"rollback, some": {func(s *stepped) { s.rebuild(); s.answer(lost, "rollback 0") }, []job.PodIndex{0}, false, "could not be put back"},
		"kill":           {func(s *stepped) { s.answer(Done{}, "stop 0"); s.answer(broken, "kill 1") }, []job.PodIndex{1}, true, "kill"},
		"image":          {func(s *stepped) { s.answer(Done{}, "stop 0"); s.answer(broken, "copy 1") }, []job.PodIndex{1}, true, "image"},
		"start":          {func(s *stepped) { s.answer(Done{}, "stop 0", "kill 1"); s.answer(broken, "start 1") }, []job.PodIndex{1}, true, "start"},
		"restore": {func(s *stepped) {
			s.rebuild()
			s.answer(broken, "restore 1")
		}, []job.PodIndex{1}, true, "restore"},
		"release": {func(s *stepped) {
			s.rebuild()
			s.answer(Done{}, "restore 1", "rollback 0")
			s.answer(broken, "release 0")
		}, []job.PodIndex{0}, false, "release"},
		"a survivor vanishes": {func(s *stepped) { s.tell(PodGone{Job: 1, Pod: 0, Node: "n1", Text: "gone"}) }, []job.PodIndex{0}, false, "gone"},
		"a new pod vanishes": {func(s *stepped) {
			s.answer(Done{}, "stop 0", "kill 1")
			s.tell(PodGone{Job: 1, Pod: 1, Node: "n3", Text: "gone"})
		}, []job.PodIndex{1}, false, "gone"},
	} {
		t.Run(name, func(t *testing.T) {
			s := newStepped(t, 1, nil)
			s.lose()
			s.said = nil
			c.play(s)
			s.until(s.now + time.Millisecond)
			if len(s.said) != 1 || s.said[0].Recover == nil {
				t.Fatalf("proposed %s", s.verdict())
			}
			r := s.said[0].Recover
			if !slices.Equal(r.Pods, c.pods) || c.move != (len(r.Move) > 0) || c.move && !slices.Equal(r.Move, c.pods) || r.Why != scheduler.WhyRedo || !strings.Contains(r.Cause, c.text) {
				t.Errorf("%+v", r)
			}
			if s.waits("release 1") && name != "release" {
				t.Error("pods were released")
			}
		})
	}
}

// TestNewsOfAnOldPodBeforeItsReplacement does not count.
func TestNewsOfAnOldPodBeforeItsReplacement(t *testing.T) {
	s := newStepped(t, 1, nil)
	s.lose()
	s.said = nil
	s.tell(PodGone{Job: 1, Pod: 1, Node: "n3", Text: "of long ago"})
	if len(s.said) != 0 {
		t.Errorf("proposed %s", s.verdict())
	}
}

// TestExitsThatComeDuringTheRelease count for the new incarnation.
func TestExitsThatComeDuringTheRelease(t *testing.T) {
	s := newStepped(t, 1, nil)
	s.lose()
	s.rebuild()
	s.answer(Done{}, "restore 1", "rollback 0")
	s.report("n1", 0, 1, 2, job.Exit{Rank: 0})
	s.report("n1", 0, 2, 2, job.Exit{Rank: 1})
	s.answer(Done{}, "release 0", "release 1")
	s.said = nil
	s.report("n3", 1, 1, 2, job.Exit{Rank: 2})
	s.report("n3", 1, 2, 2, job.Exit{Rank: 3})
	s.until(s.now + time.Second)
	if got := s.verdict(); got != "end 0" {
		t.Errorf("%s", got)
	}
}

// TestWhatPodsAreTold in a recovery.
func TestWhatPodsAreTold(t *testing.T) {
	s := newStepped(t, 1, nil)
	s.lose()
	told := func(what string) podapi.PhaseRequest {
		return s.find(what).(Call).Request //nolint:errcheck,forcetypeassert // by its name
	}
	if q := told("stop 0"); !slices.Equal(q.Lost, []job.PodIndex{1}) || q.Epoch != 1 || q.Incarnation != 2 {
		t.Errorf("stop: %+v", q)
	}
	s.rebuild()
	if q := told("rollback 0"); !slices.Equal(q.Lost, []job.PodIndex{1}) || len(q.Book) != 2 || q.Epoch != 1 {
		t.Errorf("rollback: %+v", q)
	}
	if q := told("restore 1"); !slices.Equal(q.Lost, []job.PodIndex{1}) || len(q.Book) != 2 || q.Epoch != 1 {
		t.Errorf("restore: %+v", q)
	}
}

// A survivor that has the other lines of the address book gets only those of the lost pods.
func TestSurvivorsGetWhatHasMoved(t *testing.T) {
	s := newStepped(t, 1, nil)
	old := s.st.Book(s.job())
	s.lose()
	s.answer(Done{Reply: &podapi.PhaseReply{BookSum: podapi.BookSum(old, []job.PodIndex{1})}}, "stop 0")
	s.answer(Done{}, "kill 1", "start 1", "load 1", "copy 1")
	q := s.find("rollback 0").(Call).Request //nolint:errcheck,forcetypeassert // by its name
	if len(q.Book) != 0 || len(q.Moved) != 1 || !slices.Equal(q.NewBook(old), s.st.Book(s.job())) {
		t.Errorf("rollback: %+v", q)
	}
}

// TestLaunchFailures: how a job ends whose pods cannot be started.
func TestLaunchFailures(t *testing.T) {
	for name, c := range map[string]struct {
		f      apierror.Error
		code   int
		reason string
	}{
		"the program":    {apierror.Error{Code: apierror.Refused, Text: "no such program", Exit: 64}, 64, "no such program"},
		"the node":       {apierror.Error{Code: apierror.Refused, Text: "odd"}, 70, "ranks [0 1] on n1 could not be started: odd"},
		"out of reach":   {apierror.Error{Code: apierror.Unavailable, Text: "no route"}, 69, "ranks [0 1] on n1 could not be started: no route"},
		"a broken node":  {apierror.Error{Code: apierror.Impossible, Text: "broken"}, 70, "ranks [0 1] on n1 could not be started: broken"},
		"not permitted ": {apierror.Error{Code: apierror.Impossible, Text: "forbidden", Exit: 77}, 77, "forbidden"},
	} {
		w := newWatched(t, 0, nil)
		w.refuse = func(a Action) *apierror.Error {
			if s, ok := a.(StartPod); ok && s.Pod == 0 {
				return &c.f
			}
			return nil
		}
		w.log(scheduler.Command{Submit: &scheduler.Submit{Spec: simSpec(4, 0)}})
		w.log(scheduler.Command{End: &scheduler.End{Job: 1}})
		w.log(scheduler.Command{Submit: &scheduler.Submit{Spec: simSpec(4, 0)}})
		w.tell(Committed{State: w.st})
		w.until(w.now + time.Minute)
		if j := w.st.Jobs[2]; j == nil || j.ExitCode == nil || *j.ExitCode != c.code || j.Reason != c.reason {
			t.Errorf("%s: %+v", name, j)
		}
	}
}

// TestTimeToReadAnImage: 100 GB are not read in the minute that other ops of a recovery have,
// and a rebuilt rank may have to wait for a lock of its former self.
func TestTimeToReadAnImage(t *testing.T) {
	s := newStepped(t, 1, nil)
	im := s.job().Newest().Images[1]
	im.Bytes = 100 << 30
	s.job().Newest().Images[1] = im
	s.lose()
	s.answer(Done{}, "stop 0")
	if c, _ := s.find("copy 1").(Copy); c.Timeout < time.Hour {
		t.Errorf("the copy and its check have %v", c.Timeout)
	}
	s.answer(Done{}, "kill 1", "copy 1", "start 1")
	if c, _ := s.find("restore 1").(Call); c.Timeout < job.LocksOutlive || c.Request.DeadlineMS < job.LocksOutlive.Milliseconds() {
		t.Errorf("the restore has %v", c.Timeout)
	}
	first := s.job().Incarnation
	if s.works(time.Hour, working(0, "n1")); s.job().Incarnation != first || !s.waits("rollback 0") || !s.waits("restore 1") {
		t.Errorf("a recovery that makes progress was given up: %+v", s.job().Recovery)
	}
}

// TestTimeToFreeMemory: a pod of 100 GB does not end in the seconds that its node waits for that, and is not
// moved for it. One that never ends is.
func TestTimeToFreeMemory(t *testing.T) {
	for ends, after := range map[bool]time.Duration{true: time.Minute, false: 3 * time.Minute} {
		s := newStepped(t, 1, nil)
		s.job().Newest().Images[1].Bytes = 100 << 30
		s.lose()
		if c, _ := s.find("stop 0").(Call); c.Timeout < 2*time.Minute || c.Request.DeadlineMS < 120e3 {
			t.Errorf("the stop has %v", c.Timeout)
		}
		s.answer(Done{}, "stop 0", "copy 1")
		first := s.job().Incarnation
		for end := s.now + after; s.now < end && s.job().Incarnation == first; s.until(s.now + s.l.cfg.Retry) {
			s.until(s.now + 10*time.Second)
			s.answer(Done{Failure: apierror.New(apierror.Internal, "process 7 of the pod does not end")}, "kill 1")
		}
		if moved := s.job().Incarnation != first; moved == ends {
			t.Fatalf("after %v: moved %v", after, moved)
		}
		if ends {
			s.answer(Done{}, "kill 1", "start 1")
		}
	}
}

// TestLargePodOutOfReach: a node that cannot be reached is asked until it answers or is declared dead,
// however large its pod is.
func TestLargePodOutOfReach(t *testing.T) {
	s := newStepped(t, 1, nil)
	s.job().Newest().Images[1].Bytes = 2 << 30
	s.lose()
	s.answer(Done{}, "stop 0", "copy 1")
	first := s.job().Incarnation
	for end := s.now + 40*time.Second; s.now < end; s.until(s.now + s.l.cfg.Retry) {
		s.until(s.now + 10*time.Second)
		s.answer(Done{Failure: apierror.New(apierror.Unavailable, "no route")}, "kill 1")
		if s.job().Incarnation != first {
			t.Fatal("the pod was moved")
		}
	}
	s.answer(Done{}, "kill 1", "start 1")
}

// TestScriptIsRebuiltAtOnce: a large job would run out of attempts if each found only one such pod.
func TestScriptIsRebuiltAtOnce(t *testing.T) {
	s := newStepped(t, 1, func(spec *job.Spec) { spec.Script = &job.Script{} })
	s.lose()
	s.said = nil
	s.rebuild()
	s.answer(Done{Reply: &podapi.PhaseReply{LostRanks: []job.Rank{0}}}, "rollback 0")
	if len(s.said) != 1 || s.said[0].Recover == nil || len(s.said[0].Recover.Pods) != 2 {
		t.Errorf("proposed: %+v", s.said)
	}
}

func TestRollbacksThatKeepFailingRebuildAllPods(t *testing.T) {
	for tries, want := range map[int]int{rollbackTries - 1: 1, rollbackTries: 2} {
		s := newStepped(t, 1, nil)
		s.lose()
		s.said, s.l.jobs[1].rec.r.Tries = nil, tries
		s.rebuild()
		s.answer(Done{Reply: &podapi.PhaseReply{LostRanks: []job.Rank{0}}}, "rollback 0")
		if len(s.said) != 1 || s.said[0].Recover == nil || len(s.said[0].Recover.Pods) != want {
			t.Errorf("attempt %d proposes %+v", tries, s.said)
		}
	}
}

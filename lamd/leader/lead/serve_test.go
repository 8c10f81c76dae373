package lead

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/api/podapi"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/lamdtest"
	"github.com/lampause/lampause/lamd/peer/nodeapi"
	"github.com/lampause/lampause/scheduler"
	"github.com/lampause/lampause/scheduler/conduct"
)

func TestGrant(t *testing.T) {
	key := nodeapi.PodKey{Job: 7, Pod: 0, Built: 2}
	header := nodeapi.PodHeader{Header: podapi.Header{Term: 5, Job: 7, Incarnation: 3}}
	for name, c := range map[string]struct {
		change func(*scheduler.Job)
		ask    func(*nodeapi.LeaseAsk)
		hold   bool // the leader must not renew
		want   nodeapi.LeaseGrant
	}{
		"renewed":           {want: nodeapi.LeaseGrant{Headers: []nodeapi.PodHeader{header}}},
		"not to be renewed": {hold: true},
		"without mpirun":    {change: func(j *scheduler.Job) { j.Spec.NoQuorum = 1 }, want: nodeapi.LeaseGrant{Waiting: []nodeapi.PodHeader{header}}},
		"built later":       {ask: func(a *nodeapi.LeaseAsk) { a.Pods[0].Built = 3 }, want: nodeapi.LeaseGrant{Headers: []nodeapi.PodHeader{header}}},
		"built too early":   {ask: func(a *nodeapi.LeaseAsk) { a.Pods[0].Built = 1 }, want: nodeapi.LeaseGrant{Stale: []nodeapi.PodKey{{Job: 7, Built: 1}}}},
		"elsewhere":         {change: func(j *scheduler.Job) { j.Pods[0].Node = "n2" }, want: nodeapi.LeaseGrant{Stale: []nodeapi.PodKey{key}}},
		"nowhere":           {change: func(j *scheduler.Job) { j.Pods[0].Node = "" }, want: nodeapi.LeaseGrant{Stale: []nodeapi.PodKey{key}}},
		"an earlier life":   {ask: func(a *nodeapi.LeaseAsk) { a.Boot = 1 }, want: nodeapi.LeaseGrant{Stale: []nodeapi.PodKey{key}}},
		"a later life":      {ask: func(a *nodeapi.LeaseAsk) { a.Boot = 9 }, want: nodeapi.LeaseGrant{Stale: []nodeapi.PodKey{key}}},
		"unknown job":       {ask: func(a *nodeapi.LeaseAsk) { a.Pods[0].Job = 8 }, want: nodeapi.LeaseGrant{Stale: []nodeapi.PodKey{{Job: 8, Built: 2}}}},
		"unknown pod":       {ask: func(a *nodeapi.LeaseAsk) { a.Pods[0].Pod = 1 }, want: nodeapi.LeaseGrant{Stale: []nodeapi.PodKey{{Job: 7, Pod: 1, Built: 2}}}},
		"pod below zero":    {ask: func(a *nodeapi.LeaseAsk) { a.Pods[0].Pod = -1 }, want: nodeapi.LeaseGrant{Stale: []nodeapi.PodKey{{Job: 7, Pod: -1, Built: 2}}}},
		"ended":             {change: func(j *scheduler.Job) { j.State = job.Done }},
		"ended, with files": {change: func(j *scheduler.Job) {
			j.State, j.Spec.Files, j.Spec.FilesDirs, j.Spec.FilesKey = job.Done, "undo", []string{"/data"}, "k"
		}, want: nodeapi.LeaseGrant{Headers: []nodeapi.PodHeader{header}}},
		"retired": {change: func(j *scheduler.Job) { j.State, j.Retired = job.Done, true }, want: nodeapi.LeaseGrant{Stale: []nodeapi.PodKey{key}}},
	} {
		t.Run(name, func(t *testing.T) {
			j := &scheduler.Job{ID: 7, State: job.Running, Incarnation: 3, Pods: []scheduler.Pod{{Node: "n1", Boot: 4, Built: 2}}}
			ask := nodeapi.LeaseAsk{Node: "n1", Boot: 4, Pods: []nodeapi.PodKey{key}}
			if c.change != nil {
				c.change(j)
			}
			if c.ask != nil {
				c.ask(&ask)
			}
			c.want.Term = 5
			got := grant(&scheduler.State{Jobs: map[job.ID]*scheduler.Job{7: j}}, ask, 5, !c.hold, func(_ job.ID, s *job.Spec) bool { return s.NoQuorum == 0 })
			if diff := cmp.Diff(c.want, got); diff != "" {
				t.Error(diff)
			}
		})
	}
}

// Ranks would see the end of a replaced pod. Only on a node that counts as dead is it stale at once.
func TestReplacedPodAwaitsTheStopOfTheOthers(t *testing.T) {
	ask := nodeapi.LeaseAsk{Node: "n1", Boot: 4, Pods: []nodeapi.PodKey{{Job: 7, Built: 2}}}
	for _, c := range []struct {
		boot  job.Boot
		stale int
	}{{4, 0}, {5, 1}} {
		j := &scheduler.Job{ID: 7, Pods: []scheduler.Pod{{Node: "n2", Boot: 1, Built: 3}}}
		j.Recovery = &scheduler.Recovery{Old: []scheduler.OldPod{{Place: scheduler.NodeRef{Node: "n1", Boot: 4}}}}
		st := &scheduler.State{Jobs: map[job.ID]*scheduler.Job{7: j}, Nodes: map[job.NodeID]scheduler.Node{"n1": {ID: "n1", Boot: c.boot, State: scheduler.Alive}}}
		if g := grant(st, ask, 5, true, nil); len(g.Stale) != c.stale || len(g.Headers) > 0 {
			t.Errorf("%+v: %+v", c, g)
		}
	}
}

func TestRollCallNamesEveryPod(t *testing.T) {
	got := rollCall(nodeapi.LeaseAsk{Node: "n1", Boot: 4, Pods: []nodeapi.PodKey{{Job: 7, Pod: 1, Built: 2}, {Job: 8}}})
	want := conduct.RollCall{Node: scheduler.NodeRef{Node: "n1", Boot: 4}, Pods: []conduct.PodAt{{Job: 7, Pod: 1, Built: 2}, {Job: 8}}}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Error(diff)
	}
	if got := rollCall(nodeapi.LeaseAsk{Node: "n1"}); got.Pods != nil {
		t.Errorf("%+v", got)
	}
}

func TestWithoutATerm(t *testing.T) {
	a := New(Config{})
	ctx := lamdtest.Context(t)
	if err := a.report(ctx, nodeapi.PodReport{Gone: true}); err == nil {
		t.Error("a report was taken")
	}
	if _, err := a.lease(ctx, nodeapi.LeaseAsk{}); err == nil {
		t.Error("a lease was granted")
	}
	if _, err := a.barrier(ctx, podapi.Barrier{}); err == nil {
		t.Error("a barrier was taken")
	}
	if err := a.join(ctx, scheduler.Command{}); err == nil {
		t.Error("a node without a name joined")
	}
}

// Whoever asked before a term ended must not wait for its answer for ever.
func TestTermAnswersAtItsEnd(t *testing.T) {
	l := newTerm(1, &actor{state: func() *scheduler.State { return &scheduler.State{} }}, nil, lamdtest.Log(t))
	ctx := lamdtest.Context(t)
	type outcome struct {
		what string
		err  error
	}
	out := make(chan outcome, 3)
	go func() {
		_, err := l.renew(ctx, scheduler.NodeRef{})
		out <- outcome{"renew", err}
	}()
	go func() {
		_, err := l.verb(ctx, conduct.Verb{})
		out <- outcome{"verb", err}
	}()
	go func() {
		l.suspects(ctx)
		out <- outcome{"suspects", nodeapi.ErrNotLeading}
	}()
	lamdtest.Eventually(t, "three questions", func() bool {
		l.mu.Lock()
		defer l.mu.Unlock()
		return len(l.queue) == 4 // the verb comes with the state
	})
	l.end()
	for range 3 {
		if o := <-out; o.err != nodeapi.ErrNotLeading { //nolint:errorlint // this very one
			t.Errorf("%s: %v", o.what, o.err)
		}
	}
	if _, err := l.renew(ctx, scheduler.NodeRef{}); err != nodeapi.ErrNotLeading { //nolint:errorlint // this very one
		t.Errorf("after the end: %v", err)
	}
	if len(l.suspects(ctx)) != 0 || ctx.Err() != nil {
		t.Error("suspects after the end")
	}
}

// replica is a scheduler that a test looks into.
type replica struct {
	st      scheduler.State
	refusal *apierror.Error
	applied []scheduler.Command
	alone   error // why no majority answers

	unseated []job.NodeID
	voters   []scheduler.Peer
	former   func(term uint64) (time.Duration, error)
}

func (r *replica) State() *scheduler.State { return &r.st }

func (r *replica) Confirm(context.Context) (uint64, error) { return 1, r.alone }

func (r *replica) Apply(_ context.Context, c scheduler.Command) (scheduler.Result, error) {
	r.applied = append(r.applied, c)
	if r.refusal != nil {
		return scheduler.Result{}, r.refusal
	}
	return scheduler.Result{}, nil
}

// A leader without a majority writes no death into its log, which may count later.
func TestDeathsNeedAMajority(t *testing.T) {
	s := &replica{alone: errors.New("nobody answers")}
	l := New(Config{Scheduler: s})
	l.set(newTerm(1, nil, nil, lamdtest.Log(t)))
	ctx := lamdtest.Context(t)
	dead := scheduler.Command{DeclareDead: &scheduler.DeclareDead{}}
	if err := l.propose(ctx, dead); apierror.CodeOf(err) != apierror.NotNow || len(s.applied) != 0 {
		t.Errorf("%v, and %d entries", err, len(s.applied))
	}
	if err := l.propose(ctx, scheduler.Command{Recover: &scheduler.Recover{}}); err != nil || len(s.applied) != 1 {
		t.Errorf("another command: %v", err)
	}
	s.alone = nil
	if err := l.propose(ctx, dead); err != nil || len(s.applied) != 2 {
		t.Errorf("with a majority: %v", err)
	}
}

func (r *replica) Unseat(_ context.Context, node job.NodeID) (scheduler.Position, error) {
	r.unseated = append(r.unseated, node)
	return scheduler.Position{Term: 3, Index: 4}, nil
}

func (r *replica) Voters() ([]scheduler.Peer, error) { return r.voters, nil }
func (r *replica) Electors() []scheduler.Peer        { return r.voters }
func (r *replica) Former(term uint64) (time.Duration, error) {
	return r.former(term)
}

// TestJoinAndLeave: the log is asked only for what it does not have, and what it
// refuses reaches the node as it is.
func TestJoinAndLeave(t *testing.T) {
	s := &replica{st: scheduler.State{Nodes: map[job.NodeID]scheduler.Node{"n2": {ID: "n2", State: scheduler.Alive, Boot: 2, Addr: "10.0.0.2"}}}}
	mux := http.NewServeMux()
	New(Config{Scheduler: s}).Routes(mux)
	p := lamdtest.Peers(t, lamdtest.Nodes{"n1": mux})
	ask := func(path string, in any) apierror.Code {
		return apierror.CodeOf(p.Call(lamdtest.Context(t), "n1", http.MethodPost, path, in, nil))
	}
	there := scheduler.Command{Join: &scheduler.Join{Node: "n2", Boot: 2, Addr: "10.0.0.2"}}
	if code := ask("/v1/join", there); code != "" || len(s.applied) != 0 {
		t.Errorf("joined already: %q, %+v", code, s.applied)
	}
	if code := ask("/v1/leave", scheduler.NodeRef{Node: "n2", Boot: 1}); code != apierror.Stale || len(s.applied) != 0 {
		t.Errorf("a former boot leaves: %q, %+v", code, s.applied)
	}
	s.voters = []scheduler.Peer{{ID: "n2"}, {ID: "n3"}}
	if code := ask("/v1/leave", scheduler.NodeRef{Node: "n2", Boot: 2}); code != apierror.NotNow || len(s.applied) != 0 {
		t.Errorf("the last voter leaves: %q, %+v", code, s.applied)
	}
	s.st.Nodes["n3"] = scheduler.Node{ID: "n3", State: scheduler.Alive}
	s.refusal = &apierror.Error{Code: apierror.Busy, Text: "holds ranks", Exit: job.ExitUsage}
	if code := ask("/v1/leave", scheduler.NodeRef{Node: "n2", Boot: 2}); code != apierror.Busy || len(s.applied) != 1 || s.applied[0].Leave == nil {
		t.Errorf("leaves with ranks: %q, %+v", code, s.applied)
	}
	s.refusal = &apierror.Error{Code: apierror.StaleBoot, Boot: 5}
	if code := ask("/v1/join", scheduler.Command{Join: &scheduler.Join{Node: "n3", Boot: 4}}); code != apierror.StaleBoot || len(s.applied) != 2 {
		t.Errorf("a dead boot joins: %q, %+v", code, s.applied)
	}
}

// TestStuckNodesAreTold: with every request for leases a node says whether it can vote.
func TestStuckNodesAreTold(t *testing.T) {
	told := make(chan string, 1)
	l := New(Config{Scheduler: &replica{}, Stuck: func(n job.NodeID, stuck bool) { told <- fmt.Sprint(n, " ", stuck) }})
	now := newTerm(1, &actor{state: func() *scheduler.State { return &scheduler.State{} }}, nil, lamdtest.Log(t))
	l.set(now)
	defer now.end()
	for _, stuck := range []bool{true, false} {
		ctx, cancel := context.WithCancel(lamdtest.Context(t))
		over := make(chan struct{})
		go func() {
			defer close(over)
			_, _ = l.lease(ctx, nodeapi.LeaseAsk{Node: "n2", Stuck: stuck}) // nobody drives the term
		}()
		if got, want := <-told, fmt.Sprint("n2 ", stuck); got != want {
			t.Errorf("%s, want %s", got, want)
		}
		cancel()
		<-over
	}
}

// A node without a log gets a boot that may join, once its former life is over and its
// vote is gone.
func TestAnew(t *testing.T) {
	s := &replica{st: scheduler.State{Nodes: map[job.NodeID]scheduler.Node{
		"n2": {ID: "n2", State: scheduler.Alive, Boot: 2}, "n3": {ID: "n3", State: scheduler.Dead, Boot: 7},
	}}}
	l := New(Config{Scheduler: s})
	if _, err := l.anew(lamdtest.Context(t), "n2"); !errors.Is(err, nodeapi.ErrNotLeading) || s.unseated != nil {
		t.Errorf("without a term: %v, %v", err, s.unseated)
	}
	l.set(&term{})
	for i, c := range []struct {
		node job.NodeID
		boot job.Boot
		dead int // commands so far
	}{{"n2", 3, 1}, {"n3", 8, 1}, {"n4", 1, 1}} {
		seat, err := l.anew(lamdtest.Context(t), c.node)
		if err != nil || seat.Boot != c.boot || seat.Since.Index != 4 || len(s.applied) != c.dead || len(s.unseated) != i+1 || s.unseated[i] != c.node {
			t.Errorf("%s: boot %d, %v, %+v, %v", c.node, seat.Boot, err, s.applied, s.unseated)
		}
	}
	if d := s.applied[0].DeclareDead; d == nil || d.Nodes[0] != (scheduler.NodeRef{Node: "n2", Boot: 2}) {
		t.Errorf("%+v", s.applied)
	}
	s.refusal = &apierror.Error{Code: apierror.Internal}
	if _, err := l.anew(lamdtest.Context(t), "n2"); err == nil || len(s.unseated) != 3 {
		t.Errorf("a life that is not over: %v, %v", err, s.unseated)
	}
}

// A node may rest when no job is left, and the leader has nothing against it.
func TestLull(t *testing.T) {
	done := scheduler.Job{State: job.Done, Retired: true}
	stored := func(over bool) scheduler.Job {
		j := done
		j.Shared = &scheduler.Shared{Over: over}
		return j
	}
	for name, c := range map[string]struct {
		job        scheduler.Job
		ask        nodeapi.LeaseAsk
		hold, want bool
	}{
		"all are over":          {job: done, want: true},
		"one runs elsewhere":    {job: scheduler.Job{State: job.Running}},
		"one is taken down":     {job: scheduler.Job{State: job.Done}},
		"a directory is told":   {job: stored(false)},
		"a directory was told":  {job: stored(true), want: true},
		"a stale pod":           {job: done, ask: nodeapi.LeaseAsk{Pods: []nodeapi.PodKey{{Job: 7}}}},
		"a disk that hangs":     {job: done, ask: nodeapi.LeaseAsk{Stuck: true}},
		"a life that has ended": {job: done, hold: true},
	} {
		if got := grant(&scheduler.State{Jobs: map[job.ID]*scheduler.Job{7: &c.job}}, c.ask, 5, !c.hold, nil); got.Lull != c.want {
			t.Errorf("%s: lull %v", name, got.Lull)
		}
	}
}

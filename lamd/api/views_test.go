package api

import (
	"context"
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/lampause/lampause/internal/api/control"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/scheduler"
)

func viewState() *scheduler.State {
	code := 0
	return &scheduler.State{
		Nodes: map[job.NodeID]scheduler.Node{
			"n10": {ID: "n10", State: scheduler.Alive, Role: scheduler.Spare, Boot: 1},
			"n2":  {ID: "n2", State: scheduler.Alive, Role: scheduler.Compute, Boot: 2, Slots: 4},
			"n1":  {ID: "n1", State: scheduler.Dead, Role: scheduler.Compute, Boot: 1},
		},
		Jobs: map[job.ID]*scheduler.Job{
			7: {
				ID: 7, State: job.Running, Spec: job.Spec{Name: "cg", Ranks: 3, Replicas: 2, Env: []string{"SECRET=1"}},
				Pods: []scheduler.Pod{
					{Index: 0, Node: "n2", Boot: 2, Ranks: []job.Rank{0, 1}},
					{Index: 1, Node: "n2", Boot: 1, Ranks: []job.Rank{2}}, // of an earlier life
				},
				Epochs: []scheduler.Epoch{{Epoch: 4, Images: []scheduler.PodImage{{Pod: 0, Holders: []job.NodeID{"n2"}}}}},
			},
			8: {ID: 8, State: job.Done, ExitCode: &code, Pods: []scheduler.Pod{{Node: "n2", Boot: 2, Ranks: []job.Rank{0}}}},
		},
	}
}

func TestNodesView(t *testing.T) {
	got := nodesView(viewState(), map[job.NodeID]bool{"n1": true, "n10": true}, map[job.NodeID]string{"n2": "leader"})
	want := []control.Node{
		{Node: "n1", State: "dead", Role: "compute", Boot: 1, Ranks: []string{}, Jobs: []job.ID{}},
		{Node: "n2", State: "alive", Role: "compute", Boot: 2, Slots: 4, Raft: "leader", Ranks: []string{"7:0", "7:1"}, Jobs: []job.ID{7}},
		{Node: "n10", State: "suspect", Role: "spare", Boot: 1, Ranks: []string{}, Jobs: []job.ID{}},
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Error(diff)
	}
}

// A spare says which compute nodes it cannot replace, and a job which spares do not
// fit it.
func TestUnfitSpares(t *testing.T) {
	st := viewState()
	for node, cpu := range map[job.NodeID][]string{"n2": {"avx"}, "n10": nil} {
		n := st.Nodes[node]
		n.Machine = &job.Machine{CPU: cpu}
		st.Nodes[node] = n
	}
	st.Jobs[7].Spec.CkptInterval = time.Second
	want := []job.Misfit{{Node: "n10", From: []job.NodeID{"n2"}, Why: "the CPU lacks avx"}}
	nodes := nodesView(st, nil, nil)
	if diff := cmp.Diff(want, nodes[2].Unfit); diff != "" || nodes[0].Unfit != nil || nodes[1].Unfit != nil {
		t.Errorf("%+v\n%s", nodes, diff)
	}
	st.Jobs[7].Pods = st.Jobs[7].Pods[:1]
	a := New(Config{State: func() *scheduler.State { return st }, Changed: func(uint64) <-chan struct{} { return nil }})
	ask := func(ctx context.Context, query string) control.Protection {
		w := httptest.NewRecorder()
		as(0, a.Handler()).ServeHTTP(w, httptest.NewRequestWithContext(ctx, http.MethodGet, "/v1/jobs/7/protection?"+query, nil))
		var p control.Protection
		if err := json.Unmarshal(w.Body.Bytes(), &p); err != nil && w.Code == http.StatusOK {
			t.Error(err)
		}
		return p
	}
	drained := st.Nodes["n2"]
	drained.Drained = true
	st.Nodes["n2"] = drained
	if got := ask(t.Context(), "known=&stranded=").Stranded; !strings.HasPrefix(got, "ranks 0-1 cannot go elsewhere: no spare fits (n10") {
		t.Errorf("stranded: %q", got)
	}
	drained.Drained = false
	st.Nodes["n2"] = drained
	if diff := cmp.Diff(want, ask(t.Context(), "known=&unfit=").Unfit); diff != "" {
		t.Error(diff)
	}
	over, cancel := context.WithCancel(t.Context())
	cancel()
	for _, query := range []string{"known=&unfit=n10", "known="} { // who knows it, and who does not know of such things
		if p := ask(over, query); p.Unfit != nil {
			t.Errorf("%s was answered at once: %+v", query, p)
		}
	}
}

// A job that stands still for an urgent one says so at once, to who can know.
func TestYieldIsTold(t *testing.T) {
	st := viewState()
	st.Jobs[7].YieldsTo = 9
	a := New(Config{State: func() *scheduler.State { return st }, Changed: func(uint64) <-chan struct{} { return nil }})
	for query, want := range map[string]job.ID{"known=&yields=0": 9, "known=&yields=9": 0, "known=": 0} {
		ctx, cancel := context.WithCancel(t.Context())
		if want == 0 {
			cancel() // there is no answer
		}
		w := httptest.NewRecorder()
		as(0, a.Handler()).ServeHTTP(w, httptest.NewRequestWithContext(ctx, http.MethodGet, "/v1/jobs/7/protection?"+query, nil))
		cancel()
		var p control.Protection
		if err := json.Unmarshal(w.Body.Bytes(), &p); err != nil || p.YieldsTo != want {
			t.Errorf("%s: %s (%v)", query, w.Body, err)
		}
	}
	if d := detailView(st, st.Jobs[7]); d.YieldsTo != 9 || d.State != job.Suspended {
		t.Errorf("%+v", d)
	}
}

// What a recovery should have put back is told at once, and not only at the end. So is a
// callback that failed, also where there is no checkpoint.
func TestFilesNotBackAreTold(t *testing.T) {
	const lost, failed = "the files of /run did not go back with the job (n1: lost)", `callback "licence" of rank 3 (app) failed: it returned 7`
	st := viewState()
	j := *st.Jobs[7]
	j.Notes, j.Epochs = []job.Note{{Kind: job.NoteDirectory, Text: lost}, {Kind: job.NoteOverwritten, Text: "/out"}, {Kind: job.NoteCallback, Text: failed}}, nil
	if got := failedCallbacks(&j); !slices.Equal(got, []string{failed}) {
		t.Errorf("%q", got)
	}
	if got := stay(&j).Notes; !slices.Equal(got, []string{failed, lost}) {
		t.Errorf("%q", got)
	}
	if got := notesText(&j); !slices.Contains(got, "  "+failed) {
		t.Errorf("%q", got)
	}
}

func TestJobViews(t *testing.T) {
	st := viewState()
	v := jobView(st, st.Jobs[7])
	if v.Epoch != 4 || v.Protected != "AT_RISK" || !cmp.Equal(v.Nodes, []job.NodeID{"n2"}) || v.ExitCode != nil {
		t.Errorf("%+v", v)
	}
	d := detailView(st, st.Jobs[7])
	if d.Reason != "n2 alone has an image of epoch 4" {
		t.Errorf("why it is at risk: %q", d.Reason)
	}
	if d.Spec.Env != nil {
		t.Error("environments hold secrets")
	}
	if st.Jobs[7].Spec.Env == nil {
		t.Error("the state was written to")
	}
	if diff := cmp.Diff(map[string][]job.NodeID{"0": {"n2"}}, d.Epochs[0].Replicas); diff != "" {
		t.Error(diff)
	}
}

func TestEndedView(t *testing.T) {
	three := 3
	for name, c := range map[string]struct {
		j    scheduler.Job
		want control.Ended
	}{
		"by itself": {scheduler.Job{ID: 7, ExitCode: &three}, control.Ended{ExitCode: 3}},
		"killed": {
			scheduler.Job{ID: 7, Spec: job.Spec{Name: "cg"}, ExitCode: &three, Reason: "killed by its user"},
			control.Ended{ExitCode: 3, Message: "job 7 (cg): killed by its user"},
		},
		"recovered": {
			scheduler.Job{ID: 7, Spec: job.Spec{Name: "cg"}, ExitCode: new(int), Recoveries: 1, Bills: []scheduler.Bill{
				{Lost: []job.NodeID{"n2"}, MS: map[string]float64{"total": 120.4, "lost_work": 900, "detect": 80}},
			}},
			control.Ended{Summary: "job 7 (cg): 1 recovery after the loss of n2; paused 200 ms, repeated 900 ms of work"},
		},
		"recovered twice, once in place": {
			scheduler.Job{ID: 7, Spec: job.Spec{Name: "cg"}, ExitCode: new(int), Recoveries: 2, Bills: []scheduler.Bill{
				{Lost: []job.NodeID{"n2"}, MS: map[string]float64{"total": 100}}, {MS: map[string]float64{"total": 50, "lost_work": 1}},
			}},
			control.Ended{Summary: "job 7 (cg): 2 recoveries; paused 150 ms, repeated 1 ms of work"},
		},
		"recovered in an earlier run": {
			scheduler.Job{ID: 7, Spec: job.Spec{Name: "cg"}, ExitCode: new(int), Recoveries: 2, Restarts: 1, Bills: []scheduler.Bill{
				{Cause: "restart", MS: map[string]float64{"total": 100}},
			}},
			control.Ended{Summary: "job 7 (cg): 1 recovery; 1 restart"},
		},
		"moved": {
			scheduler.Job{ID: 7, Spec: job.Spec{Name: "cg"}, ExitCode: new(int), Recoveries: 1, Moves: 1, Bills: []scheduler.Bill{
				{Live: true, MS: map[string]float64{"total": 100}},
			}},
			control.Ended{Summary: "job 7 (cg): 1 move; paused 100 ms"},
		},
		"requeued and recovered": {
			scheduler.Job{ID: 7, Spec: job.Spec{Name: "cg"}, ExitCode: new(int), Recoveries: 3, Restarts: 2, Bills: []scheduler.Bill{
				{Cause: "restart", MS: map[string]float64{"total": 100}}, {MS: map[string]float64{"total": 50, "lost_work": 1}},
			}},
			control.Ended{Summary: "job 7 (cg): 1 recovery; paused 50 ms, repeated 1 ms of work; 2 restarts"},
		},
		"directory not put back": {
			scheduler.Job{ID: 7, Spec: job.Spec{Name: "cg"}, ExitCode: new(int), Notes: job.Notes(job.NoteDirectory, "the files of /run did not go back with the job (n1: lost)")},
			control.Ended{Notes: []string{
				"job 7 (cg): the result may be wrong, as a recovery rolled the ranks back but not their files:",
				"  the files of /run did not go back with the job (n1: lost)",
			}},
		},
		"notes of another release": {
			scheduler.Job{ID: 7, Spec: job.Spec{Name: "cg"}, ExitCode: new(int), Notes: []job.Note{{Text: "older"}, {Kind: "moon", Text: "later"}}},
			control.Ended{Notes: []string{"job 7 (cg): a recovery did not put everything back:", "  older", "  later"}},
		},
		"files not put back": {
			scheduler.Job{ID: 7, Spec: job.Spec{Name: "cg"}, ExitCode: new(int), Notes: slices.Concat(
				job.Notes(job.NoteOverwritten, "/out: it was overwritten"),
				job.Notes(job.NoteFile, "/1 was opened", "/2 was opened", "/3 was opened", "/4 was opened", "/5 was opened"),
				job.Notes(job.NoteAttribute, "process 1: priority"),
			)},
			control.Ended{Notes: []string{
				"job 7 (cg): these files may not be those of an undisturbed run, as a recovery did not put them back:",
				"  /out: it was overwritten", "  /1 was opened", "  /2 was opened", "  /3 was opened", "  /4 was opened",
				"  and 1 more: lam job 7", "  with --files undo, all files in the job's directories go back with it",
				"job 7 (cg): a recovery did not put these attributes back, which does not change results:", "  process 1: priority",
			}},
		},
	} {
		if diff := cmp.Diff(c.want, endedView(&c.j)); diff != "" {
			t.Errorf("%s: %s", name, diff)
		}
	}
}

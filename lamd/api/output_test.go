package api

import (
	"context"
	"net/http"
	"net/http/httptest"
	"sync"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/api/control"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/lamdtest"
	"github.com/lampause/lampause/lamd/peer/nodeapi"
	"github.com/lampause/lampause/scheduler"
	"github.com/lampause/lampause/scheduler/conduct"
)

// world is a replicated state that a test changes.
type world struct {
	mu      sync.Mutex // guards below
	st      *scheduler.State
	changed chan struct{} // closed by the next change
}

// newWorld has nodes n1 and n2, and job 7 of user 1000 with one rank on n1.
func newWorld() *world {
	alive := func(id job.NodeID) scheduler.Node {
		return scheduler.Node{ID: id, Boot: 1, State: scheduler.Alive, Addr: "10.77.0.1"}
	}
	w := &world{changed: make(chan struct{}), st: &scheduler.State{
		Index: 1,
		Nodes: map[job.NodeID]scheduler.Node{"n1": alive("n1"), "n2": alive("n2")},
		Jobs: map[job.ID]*scheduler.Job{7: {
			ID: 7, State: job.Running, Incarnation: 1, Spec: job.Spec{UID: 1000, Ranks: 1, Name: "prog"},
			Pods: []scheduler.Pod{{Index: 0, Node: "n1", Boot: 1, Ranks: []job.Rank{0}, Built: 1}},
		}},
		Keys: map[string]job.ID{},
	}}
	return w
}

func (w *world) state() *scheduler.State {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.st
}

// change makes a new state, with a job 7 of its own.
func (w *world) change(f func(*scheduler.State, *scheduler.Job)) {
	w.mu.Lock()
	next, j := *w.st, *w.st.Jobs[7]
	next.Index++
	j.Pods = append([]scheduler.Pod(nil), j.Pods...)
	next.Jobs = map[job.ID]*scheduler.Job{7: &j}
	f(&next, &j)
	w.st = &next
	close(w.changed)
	w.changed = make(chan struct{})
	w.mu.Unlock()
}

// after is closed once the state is newer than index.
func (w *world) after(index uint64) <-chan struct{} {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.st.Index > index {
		ch := make(chan struct{})
		close(ch)
		return ch
	}
	return w.changed
}

func (w *world) end() {
	w.change(func(_ *scheduler.State, j *scheduler.Job) { j.State = job.Done; j.ExitCode = new(int) })
}

func (w *world) api(t *testing.T, all lamdtest.Nodes) *API {
	t.Helper()
	return New(Config{
		Lead: leads(0), State: w.state, Changed: w.after, Peers: lamdtest.Peers(t, all), Log: lamdtest.Log(t),
		Raft:   func() map[job.NodeID]string { return nil },
		Absent: func() map[job.NodeID]bool { return nil },
		Apply:  func(context.Context, scheduler.Command) error { return nodeapi.ErrNotLeading },
	})
}

// readOutput is a client of GET output; it returns all frames.
func readOutput(t *testing.T, a *API, from string) []job.Output {
	t.Helper()
	srv := httptest.NewServer(as(1000, a.Handler()))
	defer srv.Close()
	req, err := http.NewRequestWithContext(lamdtest.Context(t), http.MethodGet, srv.URL+"/v1/jobs/7/output?from="+from, nil)
	if err != nil {
		t.Fatal(err)
	}
	resp, err := srv.Client().Do(req)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = resp.Body.Close() }()
	if resp.StatusCode != http.StatusOK {
		t.Fatalf("status %d", resp.StatusCode)
	}
	return lamdtest.Frames(t, resp.Body)
}

// as serves h for requests of a user.
func as(uid uint32, h http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		h.ServeHTTP(w, r.WithContext(control.WithCaller(r.Context(), control.Caller{UID: uid, GID: uid})))
	})
}

// script answers the n-th request of a pod's output with its n-th step, and
// later ones with the last.
type script struct {
	mu    sync.Mutex
	asked []string // the cursors
	gens  []string // and the incarnations
	steps []http.HandlerFunc
}

func (s *script) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	s.mu.Lock()
	n := min(len(s.asked), len(s.steps)-1)
	s.asked = append(s.asked, r.URL.Query().Get("at"))
	s.gens = append(s.gens, r.URL.Query().Get("gen"))
	s.mu.Unlock()
	s.steps[n](w, r)
}

func text(frames []job.Output) string {
	var out []byte
	for _, f := range frames {
		if f.FD == 1 {
			out = append(out[:f.Offset], f.Data...)
		}
	}
	return string(out)
}

func TestOutputOfAnEndedJob(t *testing.T) {
	w := newWorld()
	w.end()
	got := readOutput(t, w.api(t, lamdtest.Nodes{"n1": &script{steps: []http.HandlerFunc{lamdtest.Sending(lamdtest.WholeOutput()...)}}}), "")
	if diff := cmp.Diff(lamdtest.WholeOutput(), got); diff != "" {
		t.Error(diff)
	}
}

func TestOutputGoesOnWhereAStreamWasCut(t *testing.T) {
	w := newWorld()
	w.end()
	s := &script{steps: []http.HandlerFunc{
		lamdtest.Sending(lamdtest.WholeOutput()[:2]...),
		func(w http.ResponseWriter, _ *http.Request) {
			apierror.Write(w, apierror.New(apierror.Unavailable, "busy"))
		},
		lamdtest.Sending(lamdtest.WholeOutput()[2:]...),
	}}
	if got := text(readOutput(t, w.api(t, lamdtest.Nodes{"n1": s}), "")); got != "hello world" {
		t.Errorf("%q", got)
	}
	if diff := cmp.Diff([]string{"", "0.1:6", "0.1:6"}, s.asked); diff != "" {
		t.Error(diff)
	}
}

// A stream that was cut while it told what a recovery took back is told again.
func TestOutputSaysWhichRecoveriesItKnows(t *testing.T) {
	w := newWorld()
	w.end()
	of := func(gen job.Incarnation, f job.Output) job.Output { f.Gen = gen; return f }
	s := &script{steps: []http.HandlerFunc{
		lamdtest.Sending(of(2, lamdtest.Frame(1, 0, "hello", false)), of(3, lamdtest.Frame(1, 4, "", false))),
		lamdtest.Sending(of(3, lamdtest.Frame(1, 4, "!", true))),
		lamdtest.Sending(of(3, lamdtest.Frame(2, 0, "", true))),
	}}
	if got := text(readOutput(t, w.api(t, lamdtest.Nodes{"n1": s}), "")); got != "hell!" {
		t.Errorf("%q", got)
	}
	if diff := cmp.Diff([]string{"0", "2", "3"}, s.gens); diff != "" {
		t.Error(diff)
	}
}

func TestOutputFollowsAPodThatMoves(t *testing.T) {
	w := newWorld()
	old := &script{steps: []http.HandlerFunc{func(rw http.ResponseWriter, r *http.Request) {
		lamdtest.Sending(lamdtest.Frame(1, 0, "hello ", false))(rw, r)
		<-r.Context().Done() // a dead node's connection says nothing
	}}}
	now := &script{steps: []http.HandlerFunc{func(rw http.ResponseWriter, r *http.Request) {
		w.end()
		// A rollback took the last byte back.
		lamdtest.Sending(lamdtest.Frame(1, 5, "", false), lamdtest.Frame(1, 5, ", world", true), lamdtest.Frame(2, 0, "", true))(rw, r)
	}}}
	rd := &podReader{
		api: w.api(t, lamdtest.Nodes{"n1": old, "n2": now}), job: 7, eof: map[control.Stream]bool{},
		pos: control.Cursor{{Rank: 0, FD: 1}: 0, {Rank: 0, FD: 2}: 0},
	}
	frames := make(chan job.Output)
	go func() {
		defer close(frames)
		rd.run(lamdtest.Context(t), frames)
	}()
	got := []job.Output{<-frames}
	w.change(func(_ *scheduler.State, j *scheduler.Job) { j.Pods[0].Node, j.Pods[0].Built = "n2", 2 })
	for f := range frames {
		got = append(got, f)
	}
	if text(got) != "hello, world" {
		t.Errorf("%q", text(got))
	}
	if len(now.asked) == 0 || now.asked[0] != "0.1:6" {
		t.Errorf("asked %q", now.asked)
	}
}

func TestOutputFromACursor(t *testing.T) {
	w := newWorld()
	w.end()
	s := &script{steps: []http.HandlerFunc{lamdtest.Sending(lamdtest.Frame(1, 3, "lo", true), lamdtest.Frame(2, 0, "", true))}}
	readOutput(t, w.api(t, lamdtest.Nodes{"n1": s}), "0.1:3,5.2:9")
	if s.asked[0] != "0.1:3" {
		t.Errorf("asked %q: also of streams that the pod has not", s.asked[0])
	}
}

func TestOutputThatNobodyHasEndsWithTheJob(t *testing.T) {
	w := newWorld()
	w.end()
	missing := http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		apierror.Write(w, apierror.New(apierror.NoSuch, "no pod"))
	})
	if got := readOutput(t, w.api(t, lamdtest.Nodes{"n1": missing}), ""); len(got) != 0 {
		t.Errorf("%+v", got)
	}
}

// The number of pods may change when a job is restarted.
func TestOutputOfAJobWithFewerPods(t *testing.T) {
	w := newWorld()
	s := &script{steps: []http.HandlerFunc{func(_ http.ResponseWriter, r *http.Request) {
		w.change(func(_ *scheduler.State, j *scheduler.Job) { j.Pods = nil })
		<-r.Context().Done()
	}}}
	readOutput(t, w.api(t, lamdtest.Nodes{"n1": s}), "")
}

func TestOutputEndsWhenItsReaderGoes(t *testing.T) {
	w := newWorld()
	reading := make(chan struct{})
	var once sync.Once
	quiet := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, flush := nodeapi.JSONLines(w)
		flush()
		once.Do(func() { close(reading) })
		<-r.Context().Done()
	})
	a := w.api(t, lamdtest.Nodes{"n1": quiet})
	ctx, cancel := context.WithCancel(lamdtest.Context(t))
	done := make(chan struct{})
	go func() {
		defer close(done)
		r := httptest.NewRequest(http.MethodGet, "/v1/jobs/7/output", nil).WithContext(ctx)
		as(1000, a.Handler()).ServeHTTP(httptest.NewRecorder(), r)
	}()
	<-reading
	cancel()
	<-done // and goleak looks for its readers
}

// leads is a conductor in that term; 0 is none.
type leads uint64

func (l leads) Term() (uint64, bool) { return uint64(l), l != 0 }

func (leads) Event(conduct.Event) {}

func (leads) Suspects(context.Context) map[job.NodeID]bool { return nil }

func (leads) Awaited(j *scheduler.Job) bool { return j.Spec.NoQuorum > 0 }

func (leads) Contact(context.Context, *scheduler.Job, control.Word) (control.Word, error) {
	return control.Word{}, nodeapi.ErrNotLeading
}

func (leads) Verb(context.Context, conduct.Verb) (conduct.Answer, error) {
	return conduct.Answer{}, nodeapi.ErrNotLeading
}

// Who only looks asks the pods for no more than he wants.
func TestOutputOfAnOnlooker(t *testing.T) {
	w := newWorld()
	w.end()
	var tail string
	pod := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		tail = r.URL.Query().Get("tail")
		lamdtest.Sending(lamdtest.WholeOutput()...)(w, r)
	})
	readOutput(t, w.api(t, lamdtest.Nodes{"n1": pod}), "&tail=100")
	if tail != "100" {
		t.Errorf("the pod was asked for %q bytes", tail)
	}
}

// lateStores have the record of an epoch only when they are asked again.
type lateStores struct {
	stores
	asked *int
}

func (s lateStores) Printed(ctx context.Context, id job.ID, e scheduler.Epoch) control.Cursor {
	if *s.asked++; *s.asked == 1 {
		return nil
	}
	return s.stores.Printed(ctx, id, e)
}

// TestCommittedOutputEndsWhereARestartGoesOn, and only where one is to be counted on.
func TestCommittedOutputEndsWhereARestartGoesOn(t *testing.T) {
	const covered, more = "twelve bytes", ", and more"
	for name, c := range map[string]struct {
		output string
		code   int
		exits  []job.Exit
		want   string
	}{
		"vacated":         {job.OutputCommitted, job.ExitCheckpoint, nil, covered},
		"live":            {job.OutputLive, job.ExitCheckpoint, nil, covered + more},
		"images are lost": {job.OutputCommitted, job.ExitNoNodes, nil, covered + more},
		"a rank failed":   {job.OutputCommitted, job.ExitCheckpoint, []job.Exit{{}}, covered + more},
	} {
		w := newWorld()
		w.change(func(_ *scheduler.State, j *scheduler.Job) {
			j.State, j.ExitCode, j.Exits, j.KeepImages = job.Failed, &c.code, c.exits, true
			j.Spec.Output, j.Epochs = c.output, []scheduler.Epoch{{Epoch: 3}}
		})
		archive := lamdtest.Sending(lamdtest.Frame(1, 0, covered+more[:2], false), lamdtest.Frame(1, 14, more[2:], true), lamdtest.Frame(2, 0, "", true))
		a := w.api(t, lamdtest.Nodes{"n1": http.HandlerFunc(archive)})
		a.cfg.Images = lateStores{asked: new(int)}
		got := ""
		for _, f := range readOutput(t, a, "") {
			got += string(f.Data)
		}
		if got != c.want {
			t.Errorf("%s: %q, want %q", name, got, c.want)
		}
	}
}

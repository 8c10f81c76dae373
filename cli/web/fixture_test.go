package web

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/lampause/lampause/internal/api/control"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/test/controltest"
)

// recorded is when the answers in testdata were given: of a job of four ranks that had lost
// two nodes, the last spare with them. They are what
// `curl --unix-socket $LAM_RUNTIME_DIR/n1/lamd.sock http://lamd/v1/...` printed.
func recorded() time.Time { return time.Date(2026, 12, 24, 16, 23, 18, 500e6, time.UTC) }

// lamd answers as the one that was recorded, but for what a test sets.
type lamd struct {
	t *testing.T

	mu    sync.Mutex // guards below
	other map[string]string
	asked map[string]int // how often, by path
}

// set has the daemon answer a path with another text; "old" is why its answers are old ones.
func (d *lamd) set(path, text string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.other[path] = text
}

// count tells how often the page asked for a path.
func (d *lamd) count(path string) int {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.asked[path]
}

// ServeHTTP implements http.Handler.
func (d *lamd) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	d.mu.Lock()
	d.asked[r.URL.Path]++
	text, ok := d.other[r.URL.Path]
	if why := d.other["old"]; why != "" {
		w.Header().Set(control.HeaderOld, why)
	}
	d.mu.Unlock()
	if !ok {
		text = answer(d.t, r.URL.Path)
	}
	if _, err := w.Write([]byte(text)); err != nil {
		return
	}
	switch {
	case r.URL.Query().Get("follow") == "1" || strings.HasSuffix(r.URL.Path, "/output"):
		beat(r.Context(), w)
	case r.URL.Path == "/v1/events":
		controltest.End(w)
	}
}

// answer reads what was recorded for a path.
func answer(t *testing.T, path string) string {
	name := strings.ReplaceAll(strings.TrimPrefix(path, "/v1/"), "/", "-")
	text, err := os.ReadFile(filepath.Join("testdata/run", name+".json"))
	if err != nil {
		t.Errorf("the page asked for %s: %v", path, err)
	}
	return string(text)
}

// beat keeps a stream open, as a daemon does that has nothing to say.
func beat(ctx context.Context, w http.ResponseWriter) {
	tick := time.NewTicker(control.Beat)
	defer tick.Stop()
	for {
		if http.NewResponseController(w).Flush() != nil {
			return
		}
		select {
		case <-tick.C:
			_, _ = w.Write([]byte{'\n'}) // the context of a client that went away ends
		case <-ctx.Done():
			return
		}
	}
}

// edited is a recorded answer, an object, with other fields.
func edited(t *testing.T, path string, change map[string]any) string {
	t.Helper()
	dec := json.NewDecoder(bytes.NewReader([]byte(answer(t, path))))
	dec.UseNumber()
	var v map[string]any
	if err := dec.Decode(&v); err != nil {
		t.Fatal(err)
	}
	for key, to := range change {
		v[key] = to
	}
	text, err := json.Marshal(v)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// served is a page on which the clock of the recording goes on.
type served struct {
	*lamd
	page    *Page
	address string
	stop    func() // ends the page, as Ctrl-C does
	silence func() // ends the daemon
}

func serve(t *testing.T) *served {
	t.Helper()
	d := &lamd{t: t, other: map[string]string{}, asked: map[string]int{}}
	runtime := controltest.Runtime(t)
	s := &served{lamd: d, page: New(controltest.Client(runtime))}
	s.silence = controltest.Serve(t, runtime, "n1", d)
	begun := time.Now()
	s.page.clock = func() time.Time { return recorded().Add(time.Since(begun)) }
	ln, err := Listen(t.Context(), 0)
	if err != nil {
		t.Fatal(err)
	}
	s.address = s.page.Address(ln)
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- s.page.Serve(ctx, ln) }()
	s.stop = sync.OnceFunc(func() {
		cancel()
		if err := <-done; err != nil {
			t.Error(err)
		}
	})
	t.Cleanup(s.stop)
	return s
}

// large has the daemon tell of a second job: 1024 ranks on 64 nodes, running for eight hours,
// with a checkpoint every ten minutes and a lost node in each half.
func large(d *lamd) {
	const nodes, perNode = 64, 16
	begun := recorded().Add(-8 * time.Hour)
	name := func(i int) job.NodeID { return job.NodeID(fmt.Sprintf("node%02d", i+1)) }
	j := control.JobDetail{
		Job:  control.Job{Job: 2, Name: "climate", State: job.Running, Ranks: nodes * perNode, Epoch: 47, Recoveries: 2, Protected: "YES", Submitted: begun},
		Spec: job.Spec{Argv: []string{"./climate", "--years", "40"}, CkptInterval: 10 * time.Minute}, Incarnation: 3, Epochs: []control.EpochInfo{},
	}
	var all []control.Node
	var losses []control.Loss
	for i := range nodes {
		p := job.PodPlacement{Pod: job.PodIndex(i), Node: name(i)}
		n := control.Node{Node: name(i), State: "alive", Role: "compute", Slots: perNode, Jobs: []job.ID{2}}
		for r := range perNode {
			p.Ranks = append(p.Ranks, job.Rank(i*perNode+r))
			n.Ranks = append(n.Ranks, fmt.Sprintf("2:%d", i*perNode+r))
		}
		j.Placement = append(j.Placement, p)
		all = append(all, n)
		losses = append(losses, control.Loss{Node: name(i), Job: 2, Fate: job.GoesOn, To: []job.NodeID{"node70"}})
	}
	events := []control.Event{{Seq: 1, Time: begun, Event: "job.submitted", Job: 2}, {Seq: 2, Time: begun.Add(time.Second), Event: "job.running", Job: 2}}
	for i := range 47 {
		events = append(events, control.Event{
			Seq: uint64(i + 3), Time: begun.Add(time.Duration(i+1) * 10 * time.Minute), Event: "checkpoint.committed", Job: 2, Epoch: job.Epoch(i + 1),
			Data: map[string]any{"bytes": 4.1e12, "new_bytes": 1.2e12 + 1e10*float64(i%7), "stall_ms": 180 + 20*float64(i%5), "write_ms": 41e3},
		})
	}
	for i, at := range []time.Duration{3*time.Hour + 17*time.Minute, 7*time.Hour + 38*time.Minute} {
		j.Bills = append(j.Bills, control.Bill{
			Incarnation: job.Incarnation(i + 2), Epoch: job.Epoch(at / (10 * time.Minute)), Pods: []job.PodIndex{job.PodIndex(20 + 9*i)}, AtMS: begun.Add(at).UnixMilli(), Cause: "lost node node65",
			Lost: []job.NodeID{"node65"}, Spares: []job.NodeID{name(20 + 9*i)},
			MS: map[string]float64{"detect": 601, "agree": 14, "stop": 40, "rollback": 1210, "stage": 90, "start": 210, "restore": 5320, "fence": 0, "release": 61, "total": 5700, "lost_work": float64((at % (10 * time.Minute)).Milliseconds())},
		})
	}
	var lines strings.Builder
	for _, e := range events {
		lines.WriteString(text(d.t, e) + "\n")
	}
	d.set("/v1/jobs", "["+edited(d.t, "/v1/jobs/1", map[string]any{"state": "DONE"})+","+text(d.t, j.Job)+"]")
	d.set("/v1/jobs/2", text(d.t, j))
	d.set("/v1/jobs/2/protection", "{}")
	var frames strings.Builder
	for _, f := range []job.Output{
		{FD: 1, Offset: 100, Data: []byte("rest of a line\nday 1\nday 2: caf\xc3")},
		{FD: 1, Offset: 132, Data: []byte("\xa9\nday 3\nda")},
		{FD: 1, Offset: 121, Gen: 2}, // a recovery took back what came after "day 1"
		{FD: 1, Offset: 121, Data: []byte("day 2: 10 %\rday 2: \x1b[1m99 %\x1b[0m\n"), Gen: 2},
	} {
		frames.WriteString(text(d.t, f) + "\n")
	}
	d.set("/v1/jobs/2/output", frames.String())
	d.set("/v1/nodes", text(d.t, all))
	d.set("/v1/spares", text(d.t, control.Spares{Losses: losses}))
	d.set("/v1/events", lines.String())
}

func text(t *testing.T, v any) string {
	t.Helper()
	b, err := json.Marshal(v)
	if err != nil {
		t.Fatal(err)
	}
	return string(b)
}

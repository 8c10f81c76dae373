package metrics

import (
	"bytes"
	"errors"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/prometheus/client_golang/prometheus/testutil/promlint"
	"github.com/rs/zerolog"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/api/control"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/lamdtest"
	"github.com/lampause/lampause/scheduler"
	"github.com/lampause/lampause/test/faketime"
)

// cluster is one with a lost node, a drained one and a spare. Job 7 of user 1001 runs and has
// recovered, job 8 of user 1002 has no checkpoint yet, and job 9 has ended.
func cluster() *scheduler.State {
	return &scheduler.State{
		Nodes: map[job.NodeID]scheduler.Node{
			"n1": {ID: "n1", State: scheduler.Alive, Role: scheduler.Compute},
			"n2": {ID: "n2", State: scheduler.Dead, Role: scheduler.Compute},
			"n3": {ID: "n3", State: scheduler.Alive, Role: scheduler.Compute, Drained: true},
			"n4": {ID: "n4", State: scheduler.Alive, Role: scheduler.Spare},
			"n5": {ID: "n5", State: scheduler.Alive, Role: scheduler.Spare, Drained: true},
		},
		Jobs: map[job.ID]*scheduler.Job{
			7: {
				ID: 7, State: job.Running, Spec: job.Spec{Name: "secret", UID: 1001, Ranks: 3, Replicas: 2, CkptInterval: 30 * time.Second}, Recoveries: 2,
				Epochs: []scheduler.Epoch{{
					Epoch: 4, AtMS: 1_700_000_000_500, StallMS: 20, Bytes: 3000,
					Images: []scheduler.PodImage{
						{Bytes: 1000, Written: job.Written{NewBytes: 100}, Holders: []job.NodeID{"n1", "n4"}},
						{Bytes: 2000, Written: job.Written{NewBytes: 200}, Holders: []job.NodeID{"n3", "n4"}},
					},
				}},
				Bills: []scheduler.Bill{
					{MS: map[string]float64{"detect": 1, "total": 1}},
					{MS: map[string]float64{"detect": 500, "stop": 6, "total": 150, "lost_work": 4000, "said by a pod": 1}},
				},
			},
			8: {ID: 8, State: job.Running, Suspended: true, Missed: 3, Spec: job.Spec{UID: 1002, Ranks: 1}},
			9: {ID: 9, State: job.Done, Spec: job.Spec{UID: 1001, Ranks: 1}, Epochs: []scheduler.Epoch{{Epoch: 1, Images: []scheduler.PodImage{{Bytes: 5000, Holders: []job.NodeID{"n1"}}}}}},
		},
	}
}

// of returns the metrics of node n1 in a cluster that a node leads, "" for none.
func of(t *testing.T, leader job.NodeID) *Metrics {
	t.Helper()
	return New(Config{
		Self: "n1", Leader: func() (job.NodeID, bool) { return leader, leader != "" }, State: cluster,
		Space: func() (image.Space, error) { return image.Space{Free: 100, Size: 900}, nil }, Log: lamdtest.Log(t),
	})
}

// scrape returns what a handler tells somebody.
func scrape(t *testing.T, h http.Handler, uid uint32) string {
	t.Helper()
	r := httptest.NewRequestWithContext(control.WithCaller(t.Context(), control.Caller{UID: uid}), http.MethodGet, Path, nil)
	w := httptest.NewRecorder()
	h.ServeHTTP(w, r)
	if w.Code != http.StatusOK {
		t.Fatalf("status %d: %s", w.Code, w.Body)
	}
	return w.Body.String()
}

// series lists those of lampause in an answer.
func series(text string) (out []string) {
	for line := range strings.Lines(text) {
		if strings.HasPrefix(line, "lam_") {
			out = append(out, strings.TrimSpace(line))
		}
	}
	return out
}

func TestLeader(t *testing.T) {
	want := `lam_has_leader{node="n1"} 1
lam_images_disk_bytes{node="n1"} 900
lam_images_free_bytes{node="n1"} 100
lam_is_leader{node="n1"} 1
lam_job_checkpoint_bytes{job_id="7"} 3000
lam_job_checkpoint_interval_seconds{job_id="7"} 30
lam_job_checkpoint_interval_seconds{job_id="8"} 0
lam_job_checkpoint_new_bytes{job_id="7"} 300
lam_job_checkpoint_stall_seconds{job_id="7"} 0.02
lam_job_checkpoint_timestamp_seconds{job_id="7"} 1.7000000005e+09
lam_job_checkpoints_missed{job_id="7"} 0
lam_job_checkpoints_missed{job_id="8"} 3
lam_job_protected{job_id="7"} 1
lam_job_protected{job_id="8"} 0
lam_job_ranks{job_id="7"} 3
lam_job_ranks{job_id="8"} 1
lam_job_recoveries_total{job_id="7"} 2
lam_job_recoveries_total{job_id="8"} 0
lam_job_recovery_lost_work_seconds{job_id="7"} 4
lam_job_recovery_phase_seconds{job_id="7",phase="detect"} 0.5
lam_job_recovery_phase_seconds{job_id="7",phase="stop"} 0.006
lam_job_recovery_seconds{job_id="7"} 0.65
lam_jobs{state="CHECKPOINTING"} 0
lam_jobs{state="RECOVERING"} 0
lam_jobs{state="RUNNING"} 1
lam_jobs{state="STARTING"} 0
lam_jobs{state="SUSPENDED"} 1
lam_node_checkpoint_bytes{node="n1"} 1000
lam_node_checkpoint_bytes{node="n3"} 2000
lam_node_checkpoint_bytes{node="n4"} 3000
lam_node_checkpoint_bytes{node="n5"} 0
lam_nodes{role="compute",state="alive"} 2
lam_nodes{role="compute",state="dead"} 1
lam_nodes{role="compute",state="left"} 0
lam_nodes{role="spare",state="alive"} 2
lam_nodes{role="spare",state="dead"} 0
lam_nodes{role="spare",state="left"} 0
lam_nodes_drained 2
lam_spares_free 1`
	got := scrape(t, of(t, "n1").ForAll(), 1)
	if diff := cmp.Diff(strings.Split(want, "\n"), series(got)); diff != "" {
		t.Error(diff)
	}
	if strings.Contains(got, "secret") {
		t.Error("everybody reads the name of a job")
	}
	for _, of := range []string{"go_build_info", "process_resident_memory_bytes", "go_goroutines"} {
		if !strings.Contains(got, "\n"+of) {
			t.Errorf("no %s of the daemon", of)
		}
	}
}

// TestProtected: a job that the next loss may end, or throw far back, is not called protected.
func TestProtected(t *testing.T) {
	for name, c := range map[string]struct {
		change func(*scheduler.Job)
		want   string
	}{
		"two copies": {func(*scheduler.Job) {}, "1"},
		"one copy, as asked for": {func(j *scheduler.Job) {
			j.Spec.Replicas = 1
			j.Epochs[0].Images[1].Holders = []job.NodeID{"n3"}
		}, "0"},
		"one of three copies is missing": {func(j *scheduler.Job) { j.Spec.Replicas = 3 }, "0"},
		"one checkpoint failed":          {func(j *scheduler.Job) { j.Missed, j.Unprotected = 1, "disk full" }, "1"},
		"checkpoints fail":               {func(j *scheduler.Job) { j.Missed, j.Unprotected = 2, "disk full" }, "0"},
	} {
		m, st := of(t, "n1"), cluster()
		c.change(st.Jobs[7])
		m.cfg.State = func() *scheduler.State { return st }
		if got := series(scrape(t, m.ForAll(), 1)); !slices.Contains(got, `lam_job_protected{job_id="7"} `+c.want) {
			t.Errorf("%s: want %s in %q", name, c.want, got)
		}
	}
}

// TestNames: the names keep the rules of Prometheus.
func TestNames(t *testing.T) {
	problems, err := promlint.New(strings.NewReader(scrape(t, of(t, "n1").ForAll(), 1))).Lint()
	if err != nil {
		t.Fatal(err)
	}
	for _, p := range problems {
		t.Errorf("%s: %s", p.Metric, p.Text)
	}
}

// TestOthers: of the cluster and of jobs only the leader speaks, or they would be counted
// several times.
func TestOthers(t *testing.T) {
	for leader, known := range map[job.NodeID]string{"n2": "1", "": "0"} {
		want := []string{
			`lam_has_leader{node="n1"} ` + known, `lam_images_disk_bytes{node="n1"} 900`,
			`lam_images_free_bytes{node="n1"} 100`, `lam_is_leader{node="n1"} 0`,
		}
		if diff := cmp.Diff(want, series(scrape(t, of(t, leader).ForAll(), 1))); diff != "" {
			t.Errorf("leader %q: %s", leader, diff)
		}
	}
}

// TestCaller: on the socket of a node, users learn of their own jobs.
func TestCaller(t *testing.T) {
	m := of(t, "n1")
	got := series(scrape(t, m.ForCaller(), 1002))
	if slices.ContainsFunc(got, func(s string) bool { return strings.Contains(s, `job_id="7"`) }) {
		t.Errorf("the job of another user: %q", got)
	}
	for _, s := range []string{`lam_job_ranks{job_id="8"} 1`, `lam_jobs{state="RUNNING"} 0`, `lam_jobs{state="SUSPENDED"} 1`, `lam_spares_free 1`} {
		if !slices.Contains(got, s) {
			t.Errorf("no %s in %q", s, got)
		}
	}
	w := httptest.NewRecorder()
	m.ForCaller().ServeHTTP(w, httptest.NewRequestWithContext(t.Context(), http.MethodGet, Path, nil))
	if strings.Contains(w.Body.String(), "job_id") {
		t.Error("somebody whom the kernel did not name learns of jobs")
	}
}

// gone is a reader who has closed his connection.
type gone struct{ http.ResponseWriter }

func (gone) Write([]byte) (int, error) { return 0, syscall.EPIPE }

// TestReaderGone: nobody can fill the log by asking for metrics and not reading them.
func TestReaderGone(t *testing.T) {
	var log bytes.Buffer
	m := of(t, "n1")
	m.cfg.Log = zerolog.New(&log)
	for range 3 {
		m.ForAll().ServeHTTP(gone{httptest.NewRecorder()}, httptest.NewRequestWithContext(t.Context(), http.MethodGet, Path, nil))
	}
	if log.Len() > 0 {
		t.Errorf("%d lines:\n%s", bytes.Count(log.Bytes(), []byte("\n")), log.String())
	}
}

// TestMissingIsToldOnce: what is missing is news until all is there again, however often
// somebody asks.
func TestMissingIsToldOnce(t *testing.T) {
	var log bytes.Buffer
	var failure error
	m := of(t, "n1")
	m.cfg.Log = zerolog.New(&log)
	m.cfg.Space = func() (image.Space, error) { return image.Space{}, failure }
	for i, c := range []struct {
		failure error
		lines   int
	}{{nil, 0}, {syscall.EIO, 1}, {syscall.EIO, 1}, {syscall.ESTALE, 2}, {nil, 2}, {syscall.ESTALE, 3}} {
		failure = c.failure
		scrape(t, m.ForAll(), 1)
		if got := strings.Count(log.String(), "not complete"); got != c.lines {
			t.Fatalf("scrape %d, %v: %d lines, want %d:\n%s", i, c.failure, got, c.lines, log.String())
		}
	}
}

// TestManyAsk: while a disk hangs, those who ask do not pile up in the daemon.
func TestManyAsk(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		m, hangs, asked := of(t, "n1"), make(chan struct{}), atomic.Int32{}
		m.cfg.Space = func() (image.Space, error) {
			asked.Add(1)
			<-hangs
			return image.Space{}, nil
		}
		all, status := m.ForAll(), make(chan int, 2*scrapesMax)
		for range 2 * scrapesMax {
			go func() {
				w := httptest.NewRecorder()
				all.ServeHTTP(w, httptest.NewRequestWithContext(t.Context(), http.MethodGet, Path, nil))
				status <- w.Code
			}()
		}
		for range scrapesMax {
			if got := <-status; got != http.StatusServiceUnavailable {
				t.Errorf("status %d", got)
			}
		}
		if n := asked.Load(); n != scrapesMax {
			t.Errorf("%d at the same time", n)
		}
		close(hangs)
		for range scrapesMax {
			if got := <-status; got != http.StatusOK {
				t.Errorf("status %d", got)
			}
		}
		if got := series(scrape(t, all, 1)); len(got) < 30 {
			t.Errorf("afterwards: %q", got)
		}
	})
}

// TestNoSpace: a disk that does not answer costs its own metrics, and no other.
func TestNoSpace(t *testing.T) {
	m := of(t, "n1")
	m.cfg.Space = func() (image.Space, error) { return image.Space{}, errors.New("input/output error") }
	got := series(scrape(t, m.ForAll(), 1))
	if len(got) < 30 || slices.ContainsFunc(got, func(s string) bool { return strings.HasPrefix(s, "lam_images") }) {
		t.Errorf("%q", got)
	}
}

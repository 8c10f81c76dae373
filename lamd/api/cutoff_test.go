package api

import (
	"context"
	"net/http"
	"path/filepath"
	"strings"
	"testing"

	"github.com/lampause/lampause/internal/api/control"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/lamdtest"
	"github.com/lampause/lampause/scheduler"
)

// served is a daemon's control API on a unix socket, and a client of it.
type served struct {
	t      *testing.T
	api    *API
	socket string
	client *control.Client
	ended  chan error
	cancel context.CancelFunc
}

func serve(t *testing.T, a *API) *served {
	t.Helper()
	s := &served{t: t, api: a, socket: filepath.Join(lamdtest.Dir(t), control.Socket)}
	s.client = control.NewClient(func() []string { return []string{s.socket} }, filepath.Dir(s.socket))
	s.start()
	t.Cleanup(s.end)
	return s
}

func (s *served) start() {
	ctx, cancel := context.WithCancel(lamdtest.Context(s.t))
	s.cancel, s.ended = cancel, make(chan error, 1)
	go func() { s.ended <- ServeUnix(ctx, s.socket, s.api.Handler()) }()
}

// end ends the daemon as SIGTERM does.
func (s *served) end() {
	s.cancel()
	<-s.ended
}

// A daemon ends in the middle of a job, and another one comes: who reads the
// output and waits for the end of the job gets both, whole.
func TestClientsOutliveTheirDaemon(t *testing.T) {
	w := newWorld()
	pod := http.HandlerFunc(func(rw http.ResponseWriter, r *http.Request) {
		if r.URL.Query().Get("at") == "" {
			lamdtest.Sending(lamdtest.Frame(1, 0, "hello ", false))(rw, r)
			<-r.Context().Done()
			return
		}
		lamdtest.Sending(lamdtest.Frame(1, 6, "world", true), lamdtest.Frame(2, 0, "", true))(rw, r)
	})
	s := serve(t, w.api(t, lamdtest.Nodes{"n1": pod}))
	ended := make(chan error, 1)
	go func() {
		e, err := s.client.Wait(lamdtest.Context(t), 7)
		if err == nil && e.ExitCode != 3 {
			t.Errorf("the job ended with %+v", e)
		}
		ended <- err
	}()
	var got []job.Output
	at := control.Cursor{}
	err := s.client.Output(lamdtest.Context(t), 7, func() control.Cursor { return at }, func(o job.Output) error {
		got = append(got, o)
		at[control.Stream{Rank: o.Rank, FD: o.FD}] = o.Offset + int64(len(o.Data))
		if len(got) == 1 {
			s.end()
			w.change(func(_ *scheduler.State, j *scheduler.Job) {
				code := 3
				j.State, j.ExitCode = job.Done, &code
			})
			s.start()
		}
		return nil
	})
	if err != nil || text(got) != "hello world" {
		t.Errorf("%q, %v", text(got), err)
	}
	if err := <-ended; err != nil {
		t.Error(err)
	}
}

// What a node had of the output of a job that ended well, and has no more, is
// missed; the end of one that failed explains itself.
func TestLostOutputIsNamed(t *testing.T) {
	for _, state := range []job.State{job.Done, job.Failed} {
		w := newWorld()
		w.change(func(st *scheduler.State, j *scheduler.Job) {
			j.State = state
			n := st.Nodes["n1"]
			n.State = scheduler.Dead
			st.Nodes = map[job.NodeID]scheduler.Node{"n1": n}
		})
		s := serve(t, w.api(t, lamdtest.Nodes{}))
		err := s.client.Output(lamdtest.Context(t), 7, func() control.Cursor { return nil }, func(job.Output) error { return nil })
		if named := err != nil && strings.Contains(err.Error(), "node n1"); named != (state == job.Done) {
			t.Errorf("%s: %v", state, err)
		}
	}
}

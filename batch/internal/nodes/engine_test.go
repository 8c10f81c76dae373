package nodes

import (
	"context"
	"errors"
	"net/http"
	"sync/atomic"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/api/control"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/mpirun"
	"github.com/lampause/lampause/test/controltest"
)

// TestEndsOnNodes: only an end that is the program's own lets go of what is stored of it.
func TestEndsOnNodes(t *testing.T) {
	for name, c := range map[string]struct {
		code   int
		own    bool
		status unix.WaitStatus
		lost   bool
	}{
		"done":                      {code: 0, own: true, status: 0},
		"fails":                     {code: 3, own: true, status: 3 << 8},
		"killed by its user":        {code: 137, own: true, status: 137 << 8},
		"killed for lack of memory": {code: 137, status: unix.WaitStatus(unix.SIGKILL)},
		"its pod is gone":           {code: 69, status: 69 << 8, lost: true},
		"its peers failed by that":  {code: 1, status: 1 << 8, lost: true},
	} {
		mux := http.NewServeMux()
		mux.HandleFunc("GET /v1/jobs/1", func(w http.ResponseWriter, _ *http.Request) { controltest.JSON(w, control.JobDetail{Own: c.own}) })
		runtime := controltest.Runtime(t)
		stop := controltest.Serve(t, runtime, "n1", mux)
		r := &nodesProgram{watcher: &watcher{await: leastAwait}, client: controltest.Client(runtime)}
		r.begun.Store(&mpirun.Watched{ID: 1})
		r.follow(t.Context(), func(context.Context) int { return c.code })
		if r.status != c.status || r.lost != c.lost {
			t.Errorf("%s: %#x, lost %v", name, r.status, r.lost)
		}
		stop()
	}
}

// TestCheckpointAwaitsRecovery: the output of a launcher is marked after a recovery, that of plain ranks at once.
// A program that has ended is not reported as a failed checkpoint, although its cluster is gone.
func TestCheckpointAwaitsRecovery(t *testing.T) {
	knows := func(int, job.Incarnation) bool { return true }
	for launcher, want := range map[string]job.Incarnation{"": 2, "mpirun": 3} {
		var asked atomic.Int64
		mux := http.NewServeMux()
		mux.HandleFunc("GET /v1/jobs/1", func(w http.ResponseWriter, _ *http.Request) {
			is := control.JobDetail{Spec: job.Spec{Launcher: launcher}, Incarnation: 3}
			if is.State = job.Running; asked.Add(1) == 1 {
				is.State, is.Incarnation = job.Recovering, 2
			}
			controltest.JSON(w, is)
		})
		runtime := controltest.Runtime(t)
		stop := controltest.Serve(t, runtime, "n1", mux)
		r := &nodesProgram{client: controltest.Client(runtime)}
		if got, err := r.afterRecovery(t.Context(), 1, knows); got != want || err != nil {
			t.Errorf("launcher %q: incarnation %d, %v; want %d", launcher, got, err, want)
		}
		stop()
		r.exited.Store(true)
		if _, err := r.afterRecovery(t.Context(), 1, knows); !errors.Is(err, unix.ESRCH) {
			t.Errorf("after the end of the program: %v", err)
		}
	}
}

// TestCheckpointAwaitsNewsOfRollback: a recovery may be over long before mpirun hears of it. A job that has
// ended is not waited for.
func TestCheckpointAwaitsNewsOfRollback(t *testing.T) {
	for state, want := range map[job.State]int{job.Running: 3, job.Failed: 1, job.Done: 1} {
		is := control.JobDetail{Spec: job.Spec{Launcher: "mpirun", Ranks: 4}, Incarnation: 2, Own: state == job.Done}
		is.State = state
		mux := http.NewServeMux()
		mux.HandleFunc("GET /v1/jobs/1", func(w http.ResponseWriter, _ *http.Request) { controltest.JSON(w, is) })
		runtime := controltest.Runtime(t)
		stop := controltest.Serve(t, runtime, "n1", mux)
		r, asked := &nodesProgram{client: controltest.Client(runtime)}, 0
		_, err := r.afterRecovery(t.Context(), 1, func(ranks int, inc job.Incarnation) bool {
			asked++
			return asked >= 3 && ranks == 4 && inc == 2
		})
		if asked != want || (err != nil) != state.Final() || errors.Is(err, unix.ESRCH) != is.Own {
			t.Errorf("%v: %v after %d questions, want %d", state, err, asked, want)
		}
		stop()
	}
}

package api

import (
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"
	"time"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/scheduler"
	"github.com/lampause/lampause/test/faketime"
)

// The end of a job is told once its journals are gone, and not for ever later. One whose
// images are kept has them for its restart.
func TestEndIsToldWhenTidy(t *testing.T) {
	for _, c := range []struct {
		files string
		keep  bool
		after time.Duration // when the job is retired, 0 = never
		want  time.Duration
	}{
		{"undo", false, 200 * time.Millisecond, 200 * time.Millisecond},
		{"undo", false, 0, tidyMax},
		{"undo", true, 0, 0},
		{"truncate", false, 0, 0},
	} {
		faketime.Test(t, func(t *testing.T) {
			code := 0
			j := scheduler.Job{ID: 7, State: job.Done, ExitCode: &code, KeepImages: c.keep, Spec: job.Spec{Files: c.files, FilesDirs: []string{"/data"}, FilesKey: "k"}}
			var st atomic.Pointer[scheduler.State]
			set := func(j scheduler.Job) { st.Store(&scheduler.State{Jobs: map[job.ID]*scheduler.Job{7: &j}}) }
			set(j)
			changed := make(chan struct{})
			a := New(Config{State: st.Load, Changed: func(uint64) <-chan struct{} { return changed }})
			if c.after > 0 {
				time.AfterFunc(c.after, func() { j.Retired = true; set(j); close(changed) })
			}
			r := httptest.NewRequest(http.MethodGet, "/v1/jobs/7/wait", nil)
			w, begun := httptest.NewRecorder(), time.Now()
			as(0, a.Handler()).ServeHTTP(w, r)
			if took := time.Since(begun); took != c.want || w.Code != http.StatusOK {
				t.Errorf("%+v: told after %v: %d %s", c, took, w.Code, w.Body)
			}
		})
	}
}

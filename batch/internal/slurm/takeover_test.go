package slurm

import (
	"context"
	"errors"
	"net/http"
	"os"
	"sync/atomic"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/batch/internal/nodes"
	"github.com/lampause/lampause/internal/api/control"
	"github.com/lampause/lampause/internal/api/paths"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/test/controltest"
)

// TestScriptIsBack: who goes on for a lost script touches nothing of the program's any more once the
// script may be there again: it stores the program itself.
func TestScriptIsBack(t *testing.T) {
	for state, lost := range map[string]bool{"dead": true, "alive": false, "suspect": false} {
		t.Run(state, func(t *testing.T) {
			var stored atomic.Bool
			mux := http.NewServeMux()
			mux.HandleFunc("GET /v1/nodes", func(w http.ResponseWriter, _ *http.Request) {
				controltest.JSON(w, []control.Node{{Node: "n1", State: state}, {Node: "n2", State: "alive"}})
			})
			mux.HandleFunc("POST /", func(w http.ResponseWriter, _ *http.Request) {
				stored.Store(true)
				controltest.Refuse(w, http.StatusConflict, job.ExitCheckpoint, "no room")
			})
			runtime, bin, step := controltest.Runtime(t), t.TempDir(), t.TempDir()
			controltest.Serve(t, runtime, "n2", mux)
			const scontrol = "#!/bin/sh\necho JobState=RUNNING Restarts=0 StartTime=2026-01-01T00:00:00 EndTime=Unknown\n"
			if err := errors.Join(
				os.WriteFile(bin+"/scontrol", []byte(scontrol), 0o700),
				os.MkdirAll(step+"/cluster/1/pod0", 0o700),
				os.WriteFile(step+"/cluster/1/COMMITTED", nil, 0o600),
				os.WriteFile(step+"/step.json", []byte(`{"cluster": true, "runs": [{}], "marks": {"1": {}}}`), 0o600),
			); err != nil {
				t.Fatal(err)
			}
			t.Setenv("PATH", bin+":"+os.Getenv("PATH"))
			a := &Allocation{nodes.Caller{Env: paths.Env{Get: variables{"SLURM_JOB_ID": "100"}.get}, Note: t.Logf}}
			h := Heir{Allocation: a, Client: paths.Dirs{Runtime: runtime}.Client(), Script: "n1", Dir: step}
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			signals, done := make(chan os.Signal, 1), make(chan struct{})
			signals <- unix.SIGTERM
			ranks := h.attend(ctx, 1, signals, done)
			told := false
			select {
			case <-ranks:
				told = true
			case <-done:
			}
			if told != lost || stored.Load() != lost {
				t.Errorf("stored %v, ranks told to end %v", stored.Load(), told)
			}
		})
	}
}

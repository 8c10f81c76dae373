package commands

import (
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/lampause/lampause/cli/cmdline"
	"github.com/lampause/lampause/internal/api/control"
	"github.com/lampause/lampause/internal/api/paths"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/test/controltest"
)

// scontrol plays the command of Slurm for a job that runs.
const scontrol = `#!/bin/sh
case "$1 $2" in
"show job") echo JobState=RUNNING Restarts=0 StartTime=2026-01-01T00:00:00 EndTime=Unknown ;;
requeue*) echo "$2" >"${0%/*}/requeued" ;;
esac
`

// store puts a program with a checkpoint into a directory.
func store(t *testing.T, step string) {
	t.Helper()
	epoch := filepath.Join(step, "cluster", "1")
	for _, err := range []error{
		os.MkdirAll(filepath.Join(epoch, "pod0"), 0o700),
		os.WriteFile(filepath.Join(epoch, "COMMITTED"), nil, 0o600),
		os.WriteFile(filepath.Join(step, "step.json"), []byte(`{"cluster": true, "runs": [{}], "marks": {"1": {}}}`), 0o600),
	} {
		if err != nil {
			t.Fatal(err)
		}
	}
}

// TestHeir: a task of an array has lost its batch host, with its directory. It alone is requeued, and only if that node
// is dead. The end of its program is kept for the next run.
func TestHeir(t *testing.T) {
	for name, c := range map[string]struct {
		script string // state of its node
		stored bool   // the program has a checkpoint
	}{
		"nothing is stored":     {script: "dead"},
		"the program has ended": {script: "dead", stored: true},
		"the script is back":    {script: "alive", stored: true},
		"that is not certain":   {script: "suspect", stored: true},
	} {
		t.Run(name, func(t *testing.T) {
			var halted atomic.Bool
			mux := http.NewServeMux()
			answer := func(path string, v any) {
				mux.HandleFunc(path, func(w http.ResponseWriter, _ *http.Request) { controltest.JSON(w, v) })
			}
			answer("/", struct{}{})
			answer("GET /v1/nodes", []control.Node{{Node: "n1", State: c.script}, {Node: "n2", State: "alive"}})
			answer("GET /v1/jobs/1", control.JobDetail{Job: control.Job{Job: 1, State: job.Done, ExitCode: new(0)}, Own: true})
			answer("GET /v1/jobs", []control.Job{{Job: 1}})
			mux.HandleFunc("GET /v1/jobs/1/output", func(w http.ResponseWriter, _ *http.Request) {
				controltest.Frames(w, job.Output{FD: 1, Data: []byte("42\n")})
				controltest.End(w)
			})
			mux.HandleFunc("POST /v1/halt", func(w http.ResponseWriter, _ *http.Request) {
				halted.Store(true)
				controltest.JSON(w, control.Halted{})
			})
			runtime, submitted, bin := controltest.Runtime(t), t.TempDir(), t.TempDir()
			controltest.Serve(t, runtime, "n2", mux)
			if err := os.WriteFile(bin+"/scancel", []byte("#!/bin/sh\necho \"$@\" >"+bin+"/cancelled\n"), 0o700); err != nil { //nolint:gosec // a program
				t.Fatal(err)
			}
			if err := os.WriteFile(bin+"/scontrol", []byte(scontrol), 0o700); err != nil { //nolint:gosec // a program
				t.Fatal(err)
			}
			lamDir := filepath.Join(submitted, ".lam")
			step := filepath.Join(lamDir, "slurm-100_7", "a")
			if c.stored {
				store(t, step)
			}
			t.Setenv("PATH", bin+":"+os.Getenv("PATH"))
			env := map[string]string{
				"LAM_RUNTIME_DIR": runtime, "LAM_STATE_DIR": runtime, "SLURM_SUBMIT_DIR": submitted,
				"SLURM_JOB_ID": "100", "SLURM_ARRAY_JOB_ID": "100", "SLURM_ARRAY_TASK_ID": "7",
			}
			heir := newHeir(&cmdline.Invocation{
				Stdin:    strings.NewReader(""),
				Output:   cmdline.Output{Stdout: io.Discard, Stderr: io.Discard},
				Settings: cmdline.Settings{Env: paths.Env{Get: func(key string) string { return env[key] }, UID: 1500, Temp: "/nonexistent"}},
			})
			heir.SetContext(t.Context())
			err := heir.RunE(heir, []string{"n1", "/nonexistent/slurm.out", step})
			said, _ := os.ReadFile(filepath.Join(submitted, "slurm.out"))
			cancelled, _ := os.ReadFile(bin + "/cancelled")
			requeued, _ := os.ReadFile(bin + "/requeued")
			dead := c.script == "dead"
			if dead != (err == nil) || dead != halted.Load() || len(cancelled) > 0 || dead != (string(requeued) == "100_7\n") || dead != strings.Contains(string(said), "has died") {
				t.Errorf("error %v, halted %v, cancelled %q, requeued %q: %s", err, halted.Load(), cancelled, requeued, said)
			}
			if rest, err := os.ReadFile(step + "/rest.1"); dead && c.stored != (string(rest) == "42\n") {
				t.Errorf("left for the next run: %q, %v", rest, err)
			}
		})
	}
}

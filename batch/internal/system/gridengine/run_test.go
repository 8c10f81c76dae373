package gridengine

import (
	"errors"
	"os"
	"path/filepath"
	"strconv"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/batch/internal/system"
	"github.com/lampause/lampause/job"
)

func TestShortestLimit(t *testing.T) {
	for text, want := range map[string]time.Duration{
		"h_rt=3600,s_rt=50":                   50 * time.Second,
		"qf:s_rt=infinity\nqf:h_rt=50:00:00":  50 * time.Hour,
		"qf:h_rt=2:01:00:00":                  49 * time.Hour,
		"#$ -l h_rt=1::,d_rt=1,smooth_rt=1":   time.Hour,
		"h_rt=INFINITY,s_rt=9999999999:00:00": system.Unlimited,
	} {
		if got := shortestLimit(text); got != want {
			t.Errorf("%q: %v, want %v", text, got, want)
		}
	}
}

// TestStrictGridEngine is a site where nodes may not call qstat, and jobs may not reschedule themselves.
func TestStrictGridEngine(t *testing.T) {
	dir := t.TempDir()
	for name, text := range map[string]string{
		"config":  "forbid_reschedule=1\nnotify=0\nnotify_kill=ALRM\nscript_file=" + dir + "/script",
		"qstat":   "#!/bin/sh\necho denied >&2; exit 1\n",
		"job_pid": strconv.Itoa(os.Getpid()),
		"script":  "#$ -l h_rt=24:00:00\n##$ -l h_rt=1\necho h_rt=2\n",
	} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	env := map[string]string{"SGE_JOB_SPOOL_DIR": dir, "SGE_BINARY_PATH": dir, "JOB_ID": "7", "SGE_TASK_ID": "2"}
	getenv := func(key string) string { return env[key] }
	s, err := system.Detect(t.Context(), system.Settings{}, getenv, Scheduler{})
	g, ok := s.(*run)
	if !ok {
		t.Fatalf("%T, %v", s, err)
	}
	g.started = time.Now()
	if o, err := g.Outlook(t.Context()); err != nil || o.Left.Round(time.Hour) != 24*time.Hour {
		t.Errorf("outlook %+v, %v", o, err)
	}
	if j, _ := g.Job(t.Context()); j.ID != "job-7_2" || !g.Warns(unix.SIGALRM) || g.Warns(unix.SIGUSR2) {
		t.Errorf("job %+v, signals %v", j, g.Settings.Signals)
	}
	if s, err := g.Query(t.Context(), system.ParseName("job-6")); s.Ended || err == nil {
		t.Errorf("another job: %+v, %v", s, err)
	}
	if err := g.Requeue(t.Context(), false); !errors.Is(err, system.ErrResubmit) || g.Prepare(t.Context()) == nil {
		t.Errorf("requeue: %v", err)
	}
	if s, _ := system.Detect(t.Context(), system.Settings{Signals: []unix.Signal{unix.SIGHUP}, SignalsGiven: true}, getenv, Scheduler{}); s.Warns(unix.SIGALRM) || !s.Warns(unix.SIGHUP) {
		t.Error("--signal does not overrule")
	}
}

func TestPolledLimit(t *testing.T) {
	r := &run{config: map[string]string{"h_vmem": "2G", "s_vmem": "INFINITY", "h_rss": "1g"}}
	if got := system.PolledLimit(t.Context(), r, nil); got != (job.PolledLimit{Resident: 1e9, Virtual: 2 << 30}) {
		t.Errorf("%+v", got)
	}
}

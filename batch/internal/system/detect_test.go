package system

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

func TestShortestLimit(t *testing.T) {
	for text, want := range map[string]time.Duration{
		"h_rt=3600,s_rt=50":                   50 * time.Second,
		"qf:s_rt=infinity\nqf:h_rt=50:00:00":  50 * time.Hour,
		"qf:h_rt=2:01:00:00":                  49 * time.Hour,
		"#$ -l h_rt=1::,d_rt=1,smooth_rt=1":   time.Hour,
		"h_rt=INFINITY,s_rt=9999999999:00:00": Unlimited,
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
		"job_pid": strconv.Itoa(os.Getpid()),
		"script":  "#$ -l h_rt=24:00:00\n##$ -l h_rt=1\necho h_rt=2\n",
	} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	env := map[string]string{"SGE_JOB_SPOOL_DIR": dir, "JOB_ID": "7", "SGE_TASK_ID": "2"}
	getenv := func(key string) string { return env[key] }
	s, err := Detect(t.Context(), Settings{}, getenv)
	g, ok := s.(*gridEngine)
	if !ok {
		t.Fatalf("%T, %v", s, err)
	}
	g.run = func(context.Context, []string, string, ...string) (string, error) { return "", os.ErrPermission }
	g.started = time.Now()
	if o, err := g.Outlook(t.Context()); err != nil || o.Left.Round(time.Hour) != 24*time.Hour {
		t.Errorf("outlook %+v, %v", o, err)
	}
	if j, _ := g.Job(t.Context()); j.ID != "job-7_2" || !g.Warns(unix.SIGALRM) || g.Warns(unix.SIGUSR2) {
		t.Errorf("job %+v, signals %v", j, g.s.Signals)
	}
	if s, err := g.Query(t.Context(), ParseName("job-6")); s.Ended || err == nil {
		t.Errorf("another job: %+v, %v", s, err)
	}
	if err := g.Requeue(t.Context(), false); !errors.Is(err, ErrResubmit) || g.Prepare(t.Context()) == nil {
		t.Errorf("requeue: %v", err)
	}
	if s, _ := Detect(t.Context(), Settings{Signals: []unix.Signal{unix.SIGHUP}, SignalsGiven: true}, getenv); s.Warns(unix.SIGALRM) || !s.Warns(unix.SIGHUP) {
		t.Error("--signal does not overrule")
	}
}

func TestTorqueAttributes(t *testing.T) {
	attrs := pbsAttributes(`Job Id: 5.head
    Job_Name = relax
    Output_Path = login:/home/me/a b/re
	lax.o5
    Rerunable = False
    Resource_List.mem = 2gb
    Resource_List.nodect = 1
    Resource_List.nodes = 1:ppn=4
    Resource_List.walltime = 01:00:00
    Variable_List = PBS_O_HOME=/home/me,BASH_FUNC_f%%=() { true
},
	A=1\,2
    submit_args = -lmem=2gb job.sh
    start_time = Mon Jan  5 10:00:00 2026

`)
	want := "-N|relax|-o|login:/home/me/a b/relax.o5|-r|n|-l|mem=2gb|-l|nodes=1:ppn=4|-l|walltime=01:00:00"
	if got := strings.Join(successorOptions(attrs, "#PBS -l nodes=1:ppn=4\nnodect=1"), "|"); got != want {
		t.Errorf("options %s, want %s", got, want)
	}
	env := []string{"A=1,2", "HOME=/", "BASH_FUNC_f%%=()", "PBS_O_HOME=/", "PBS_ARRAYID=3"}
	if got := strings.Join(exportedNames(attrs["Variable_List"], env), " "); got != "A BASH_FUNC_f%% PBS_ARRAYID" {
		t.Errorf("variables %s", got)
	}
	for before, want := range map[time.Duration]time.Duration{10 * time.Minute: 50 * time.Minute, 5 * time.Hour: time.Hour, -time.Hour: time.Hour} {
		attrs["start_time"] = time.Now().Add(-before).UTC().Format(time.ANSIC)
		if got, err := pbsLeft(attrs, time.Now()); err != nil || got.Round(5*time.Minute) != want {
			t.Errorf("started %v before its script: %v left, %v", before, got, err)
		}
	}
}

package carry

import (
	"context"
	"errors"
	"os"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/batch/internal/streams"
	"github.com/lampause/lampause/batch/internal/system"
	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/test/faketime"
	"github.com/lampause/lampause/test/formattest"
)

// endless is the call of a program that never ends by itself.
func endless(t *testing.T, s system.System, dir string) Config {
	t.Helper()
	null, err := os.OpenFile(os.DevNull, os.O_RDWR, 0)
	formattest.Must(t, err)
	t.Cleanup(func() { null.Close() })
	return Config{
		System: s, Engine: &actor{end: make(chan unix.WaitStatus, 2)}, Dir: dir + "/lam", Stdio: streams.Stdio{null, null, null},
		Program: job.Program{Argv: []string{"x"}, Env: []string{"TMPDIR=" + dir}}, Interval: time.Hour, Say: func(text string) { t.Log(text) },
	}
}

// terminated is an engine whose restarts get SIGTERM, and last until they are cancelled.
type terminated struct {
	Engine
	signals chan os.Signal
	dies    bool // of the same signal
}

func (e terminated) Restart(ctx context.Context, _ *image.JobDir, _ job.Epoch, _ Around) (Program, []job.Note, error) {
	e.signals <- unix.SIGTERM
	if e.dies {
		return nil, nil, unix.ESRCH
	}
	<-ctx.Done()
	return nil, nil, ctx.Err()
}

// namedRun is a run in a session of its own.
type namedRun struct {
	system.System
	name string
}

func (r namedRun) Job(ctx context.Context) (system.Job, error) {
	j, err := r.System.Job(ctx)
	j.Run = r.name
	return j, err
}

func TestSIGTERMDuringRestart(t *testing.T) {
	for name, env := range map[string]map[string]string{"no job": nil, "no requeue command": {"PBS_JOBID": "7"}} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			faketime.Test(t, func(t *testing.T) {
				for _, run := range []string{"first", "interrupted", "killed", "resumed"} {
					s, err := system.Detect(t.Context(), system.Settings{TimeLeft: "60"}, func(key string) string { return env[key] })
					formattest.Must(t, err)
					cfg := endless(t, namedRun{s, run}, dir)
					if signals := make(chan os.Signal); run == "interrupted" || run == "killed" {
						cfg.Engine, cfg.Signals = terminated{cfg.Engine, signals, run == "killed"}, signals
					}
					if status, err := Run(t.Context(), cfg); !errors.Is(err, system.ErrSaved) {
						t.Fatalf("%s run: status %d, %v", run, status, err)
					}
				}
			})
		})
	}
}

// slowSite takes nearly askLimit for each answer.
type slowSite struct{ site }

func (s *slowSite) Outlook(ctx context.Context) (system.Outlook, error) {
	time.Sleep(system.AskLimit - time.Second)
	return s.site.Outlook(ctx)
}

func (s *slowSite) Requeue(ctx context.Context, elsewhere bool) error {
	time.Sleep(2 * (system.AskLimit - time.Second)) // it takes two answers
	return s.site.Requeue(ctx, elsewhere)
}

func TestSlowBatchSystemRequeuesInTime(t *testing.T) {
	dir := t.TempDir()
	faketime.Test(t, func(t *testing.T) {
		s := &slowSite{site{began: time.Now(), outlook: system.Outlook{Left: time.Hour}}}
		_, err := Run(t.Context(), endless(t, s, dir))
		if left := time.Hour - time.Since(s.began); !errors.Is(err, system.ErrSaved) || s.requeues != 1 || left <= 0 || left > time.Minute {
			t.Errorf("%v: %d requeues, %v before the limit", err, s.requeues, left)
		}
	})
}

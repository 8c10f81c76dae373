package carry

import (
	"errors"
	"os"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/batch/internal/streams"
	"github.com/lampause/lampause/batch/internal/system"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/test/faketime"
)

// TestExitBeforeLimit: a job that has to exit for its next run does so before its limit.
func TestExitBeforeLimit(t *testing.T) {
	null, err := os.OpenFile(os.DevNull, os.O_RDWR, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer null.Close()
	dir, temp := t.TempDir(), t.TempDir()
	faketime.Test(t, func(t *testing.T) {
		s := &site{began: time.Now(), outlook: system.Outlook{Left: time.Hour}}
		c := &carrier{rules: system.Rules{Leader: 1}, Config: Config{
			System: s, Engine: &actor{slow: true, end: make(chan unix.WaitStatus)}, Dir: dir, Interval: time.Hour,
			Program: job.Program{Argv: []string{"x"}, Env: []string{"TMPDIR=" + temp}}, Stdio: streams.Stdio{null, null, null}, Say: func(text string) { t.Log(text) },
		}}
		c.space = c.workspace()
		_, err := c.carry(t.Context())
		if took := time.Since(s.began); !errors.Is(err, system.ErrSaved) || s.requeues != 1 || took >= time.Hour || took < time.Hour-time.Minute {
			t.Fatalf("%v after %v, with %d requeues", err, took, s.requeues)
		}
		if err := c.step.Close(); err != nil {
			t.Error(err)
		}
	})
}

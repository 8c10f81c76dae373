package carry

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/batch/internal/streams"
	"github.com/lampause/lampause/batch/internal/system"
	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/test/faketime"
)

// wisher is an actor that notes when it is checkpointed; its second checkpoint fails.
type wisher struct {
	*actor
	began time.Time
	saved []time.Duration
}

func (a *wisher) Start(context.Context, job.Program, Around) (Program, error) { return a, nil }

func (a *wisher) Checkpoint(ctx context.Context, images *image.JobDir, last bool, h Hooks) (Saved, error) {
	a.saved = append(a.saved, time.Since(a.began))
	if len(a.saved) == 2 {
		return Saved{}, errors.New("a callback failed")
	}
	return a.actor.Checkpoint(ctx, images, last, h)
}

// TestAsked: a program that asks for a checkpoint gets one at once, and another one when
// that failed. The others come as they would have.
func TestAsked(t *testing.T) {
	dir := t.TempDir()
	null, err := os.OpenFile(os.DevNull, os.O_RDWR, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = null.Close() }()
	faketime.Test(t, func(t *testing.T) {
		a := &wisher{actor: &actor{end: make(chan unix.WaitStatus, 2), asks: make(chan struct{})}, began: time.Now()}
		go func() {
			time.Sleep(30 * time.Minute)
			a.asks <- struct{}{}
			time.Sleep(2 * time.Hour)
			a.end <- 0
		}()
		_, err := Run(t.Context(), Config{
			System: &site{began: time.Now(), outlook: system.Outlook{Left: 10 * time.Hour}}, Engine: a, Dir: filepath.Join(dir, "lam"),
			Program: job.Program{Argv: []string{"x"}, Env: []string{"TMPDIR=" + t.TempDir()}},
			Stdio:   streams.Stdio{null, null, null}, Interval: time.Hour, Say: func(string) {},
		})
		if err != nil {
			t.Fatal(err)
		}
		want := []time.Duration{time.Minute, 30 * time.Minute, 31 * time.Minute, 91 * time.Minute}
		if !slices.Equal(a.saved, want) {
			t.Errorf("checkpoints after %v, want %v", a.saved, want)
		}
	})
}

// TestAskedBeforeTheLast: a program that asks when only the last checkpoint of its run is
// still to come runs on until then.
func TestAskedBeforeTheLast(t *testing.T) {
	dir := t.TempDir()
	null, err := os.OpenFile(os.DevNull, os.O_RDWR, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = null.Close() }()
	faketime.Test(t, func(t *testing.T) {
		a := &wisher{actor: &actor{end: make(chan unix.WaitStatus, 2), asks: make(chan struct{})}, began: time.Now()}
		go func() {
			time.Sleep(5 * time.Minute)
			a.asks <- struct{}{}
			time.Sleep(40 * time.Minute)
			a.end <- 0
		}()
		_, err := Run(t.Context(), Config{
			System: &site{began: time.Now(), outlook: system.Outlook{Left: time.Hour}}, Engine: a, Dir: filepath.Join(dir, "lam"),
			Program: job.Program{Argv: []string{"x"}, Env: []string{"TMPDIR=" + t.TempDir()}},
			Stdio:   streams.Stdio{null, null, null}, Interval: 2 * time.Hour, Say: func(string) {},
		})
		if err != nil {
			t.Fatal(err)
		}
		if took := time.Since(a.began); took != 45*time.Minute {
			t.Errorf("the run ended after %v, before its program", took)
		}
	})
}

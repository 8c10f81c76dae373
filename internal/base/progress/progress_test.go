package progress

import (
	"context"
	"errors"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/lampause/lampause/test/faketime"
)

func TestWorkLastsWhileItMakesProgress(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		ctx, cancel := WithTimeout(t.Context(), 5*time.Second)
		defer cancel()
		child, stop := context.WithCancel(ctx)
		defer stop()
		for range 100 {
			time.Sleep(4100 * time.Millisecond)
			Made()
			if at, _ := ctx.Deadline(); ctx.Err() != nil || time.Until(at) != 5*time.Second {
				t.Fatalf("%v, with %v left", ctx.Err(), time.Until(at))
			}
		}
		Await(func() string { return "what has come" })()
		defer Await(func() string { return "the server" })()
		last := time.Now()
		<-child.Done()
		if idle := time.Since(last); idle < 5*time.Second || idle > 6*time.Second {
			t.Errorf("ended after %v without progress", idle)
		}
		for _, err := range []error{ctx.Err(), child.Err()} {
			if !errors.Is(err, context.DeadlineExceeded) || err.Error() != "no progress for 5s, waiting for the server" {
				t.Error(err)
			}
		}
	})
}

func TestFixedLimitStays(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		fixed, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		ctx, stop := WithTimeout(fixed, 5*time.Second)
		defer stop()
		for range 61 {
			Made()
			time.Sleep(time.Second)
		}
		if ctx.Err() == nil {
			t.Error("progress has moved the limit of the parent")
		}
	})
}

func TestThread(t *testing.T) {
	cmd := exec.CommandContext(t.Context(), "sleep", "60")
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	pid := cmd.Process.Pid
	for range 6000 {
		if strings.Contains(Thread(pid, pid), "(sleep), which sleeps") {
			break
		}
		time.Sleep(10 * time.Millisecond)
	}
	asleep := Thread(pid, pid)
	_, _ = cmd.Process.Kill(), cmd.Wait()
	if gone := Thread(pid, pid); !strings.Contains(asleep, "(sleep), which sleeps") || !strings.HasSuffix(gone, "which has ended") {
		t.Errorf("%s; then %s", asleep, gone)
	}
}

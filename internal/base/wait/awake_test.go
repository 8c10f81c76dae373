package wait

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"strconv"
	"testing"
	"time"
)

func TestTimeoutEndsLikeAContext(t *testing.T) {
	ctx, cancel := WithTimeout(t.Context(), time.Millisecond)
	defer cancel()
	child, stop := context.WithCancel(ctx)
	defer stop()
	<-child.Done()
	for _, err := range []error{ctx.Err(), child.Err(), context.Cause(ctx)} {
		if !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("after the timeout: %v", err)
		}
	}
	ctx, cancel = WithTimeout(t.Context(), time.Hour)
	if cancel(); !errors.Is(ctx.Err(), context.Canceled) {
		t.Errorf("after cancel: %v", ctx.Err())
	}
}

func TestSuspensionDoesNotCount(t *testing.T) {
	begin, stop := time.Now(), Stopwatch()
	script := "kill -STOP $0; sleep 3; kill -CONT $0"
	if err := exec.CommandContext(t.Context(), "sh", "-c", script, strconv.Itoa(os.Getpid())).Run(); err != nil {
		t.Fatal(err)
	}
	if ran := stop(); time.Since(begin)-ran < time.Second {
		t.Errorf("%v of %v were counted", ran, time.Since(begin))
	}
}

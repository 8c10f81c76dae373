package proctool

import (
	"errors"
	"io"
	"os/exec"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/test/progtest"
	"github.com/lampause/lampause/test/tier"
)

// omitUnsupported returns the arguments that leave out the things which, by the table of features, this kernel cannot take
// through one way.
func omitUnsupported(t *testing.T, fixture, way string) (args []string) {
	t.Helper()
	for _, c := range []struct {
		needs         kernel.Feature
		fixture, ways string
		things        []string
	}{
		{kernel.TimerIDs, "attributes", "rollback", []string{"timer of a thread's clock"}},
		{kernel.MembarrierRegistrations, "attributes", "restart", []string{"membarrier global-expedited"}},
		{kernel.SocketBufLock, "sockets", "checkpoint restart rollback", []string{"full buffer of a fixed size"}},
		{kernel.SocketBufLock, "options", "restart rollback", []string{
			"SO_RCVBUF of tcp", "SO_RCVBUF of tcp6", "SO_RCVBUF of tcp listener", "SO_SNDBUF of tcp", "SO_SNDBUF of tcp6", "SO_SNDBUF of tcp listener",
		}},
	} {
		if c.fixture != fixture || !strings.Contains(c.ways, way) || c.needs.Available() {
			continue
		}
		for _, thing := range c.things {
			progtest.SkipPart(t, thing, "the kernel lacks "+string(c.needs))
			args = append(args, "-"+thing)
		}
	}
	return args
}

// portWait is how much longer a restore may take on this kernel, because a port is in TIME_WAIT.
func portWait() time.Duration {
	if kernel.LocalPortRange.Available() {
		return 0
	}
	return time.Minute
}

// skipWithout skips a test on a kernel that lacks f, unless f is empty.
func skipWithout(t *testing.T, f kernel.Feature) {
	t.Helper()
	if f != "" && !f.Available() {
		t.Skipf("the kernel lacks %s", f)
	}
}

// TestFallbacks: with all features switched off that Linux 5.10 lacks, a program keeps what it keeps
// with them, apart from the losses in the table of features.
func TestFallbacks(t *testing.T) {
	tier.Engine(t)
	t.Setenv(kernel.WithoutEnv, "debian11")
	for _, fixture := range tier.Names(t, 2, "attributes", "advice", "deleted", "children") {
		for _, way := range []string{"restart", "rollback"} {
			t.Run(fixture+"/"+way, func(t *testing.T) {
				said, err := things(t, fixture, ways()[way])
				if fixture == "attributes" && way == "rollback" { // it has deleted a timer
					if err == nil || !strings.Contains(err.Error(), "out of reach on this kernel") {
						t.Errorf("got %v, want the timer to be named", err)
					}
					return
				}
				if err != nil || len(said) == 0 {
					t.Fatalf("%v, %v", said, err)
				}
				known := lost(t, fixture, way)
				known["membarrier global-expedited"] = way == "restart"
				for thing, what := range said {
					if what == "lost" && !known[thing] && !strings.HasPrefix(thing, "MADV_GUARD") { // younger than PAGEMAP_SCAN
						t.Errorf("%s: lost", thing)
					}
				}
			})
		}
	}
	t.Run("full connection with SO_RCVBUF", func(t *testing.T) {
		const thing = "full buffer of a fixed size"
		said, err := things(t, "sockets", func(w *world, l *life) (*life, error) {
			if _, err := ways()["checkpoint"](w, l); err == nil || !strings.Contains(err.Error(), "SO_RCVBUF") {
				t.Errorf("got %v, want a refusal", err)
			}
			return l, nil
		}, thing)
		if err != nil || said[thing] != "kept" {
			t.Errorf("%v, %v", said, err)
		}
	})
	t.Run("clocks", func(t *testing.T) { restartWithClocks(t, "clocks", 90*time.Hour) })
	t.Run("rseq of a program that lam has not started", func(t *testing.T) {
		cmd := exec.CommandContext(t.Context(), "sh", "-c", "echo; exec >&-; while :; do :; done")
		out, err := cmd.StdoutPipe()
		if err = errors.Join(err, cmd.Start()); err != nil {
			t.Fatal(err)
		}
		defer func() { _, _ = cmd.Process.Kill(), cmd.Wait() }()
		_, _ = io.ReadAll(out) // by then the C library has registered its area
		err = newWorld(t).proc("checkpoint", "--pid", strconv.Itoa(cmd.Process.Pid), "--out", "ckpt")
		if err == nil || !strings.Contains(err.Error(), "restartable sequences") {
			t.Errorf("got %v, want a refusal", err)
		}
	})
}

// TestFallbacksOfRHEL8: descriptors, threads and children come back without pidfds, clone3 and the listener.
func TestFallbacksOfRHEL8(t *testing.T) {
	tier.Engine(t)
	t.Setenv(kernel.WithoutEnv, "clone3,pidfd,seccomp-filters,eventfd-semaphore")
	for _, fixture := range tier.Names(t, 2, "children", "options", "terminals", "sockets", "queues", "leases") {
		for _, way := range []string{"restart", "rollback"} {
			t.Run(fixture+"/"+way, func(t *testing.T) { keepsThings(t, fixture, way, ways()[way]) })
		}
	}
	t.Run("pidfd", func(t *testing.T) {
		if _, err := things(t, "owners", ways()["checkpoint"]); err == nil || !strings.Contains(err.Error(), "cannot open a pidfd") {
			t.Errorf("got %v, want a refusal", err)
		}
	})
}

package e2e

import (
	"os"
	"runtime"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/check/tier"
)

// A rank that is bound to a core goes on elsewhere when its node is lost. If all cores
// are taken there, it is not bound any more, and the user hears of it.
func TestBoundRankOnAnotherNode(t *testing.T) {
	tier.Cluster(t)
	if runtime.NumCPU() < 2 {
		t.Skip("with one core there is nothing to bind to")
	}
	asOneUser(t, func(t *testing.T, u user) {
		c := boot(t, u, 3, 1)
		const line = "Cpus_allowed_list:\t"
		r := c.start(time.Minute, "-H", "n2", "--bind-to", "core", "--report-bindings", "--ckpt-interval", "300ms",
			"sh", "-c", "for i in $(seq 200); do grep Cpus_allowed_list /proc/self/status; sleep 0.05; done")
		c.await(20*time.Second, "a checkpoint is safe", func() bool { return c.job(1).Epoch > 0 })
		taken := make(chan error, 1)
		all, err := os.OpenFile(os.DevNull, os.O_RDWR, 0)
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = all.Close() }()
		go func() { // waits for the end of the node, and is there before the rank
			taken <- unix.FcntlFlock(all.Fd(), unix.F_OFD_SETLKW, &unix.Flock_t{Type: unix.F_WRLCK})
		}()
		c.must("lam", "fail", "n2")
		if err := <-taken; err != nil {
			t.Fatal(err)
		}
		code, out := r.wait()
		lines := strings.Split(strings.TrimSpace(out), "\n")
		first, last := strings.TrimPrefix(lines[0], line), strings.TrimPrefix(lines[len(lines)-1], line)
		if code != 0 || strings.ContainsAny(first, "-,") || !strings.ContainsAny(last, "-,") {
			t.Errorf("exit code %d; bound to %q, then to %q", code, first, last)
		}
		for _, want := range []string{"MCW rank 0 bound to socket 0[core ", "ranks [0] are not bound to processors any more"} {
			if !strings.Contains(r.err.String(), want) {
				t.Errorf("no %q in %s", want, r.err.String())
			}
		}
	})
}

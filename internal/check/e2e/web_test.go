package e2e

import (
	"bufio"
	"strings"
	"testing"
	"time"

	"github.com/lampause/lampause/internal/check/browsertest"
	"github.com/lampause/lampause/internal/check/tier"
)

// webPage starts `lam web` for the rest of the test and returns the address that it prints.
func (c *cluster) webPage() string {
	c.t.Helper()
	desk := *c // in the network of the browser, not in that of the login host
	desk.on = func(string) []string { return c.u.become() }
	cmd := desk.command(3*time.Minute, "lam", "web")
	out, err := cmd.StdoutPipe()
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		c.t.Fatal(err)
	}
	c.t.Cleanup(func() {
		_ = cmd.Process.Kill()
		_ = cmd.Wait() // it was killed
	})
	line, err := bufio.NewReader(out).ReadString('\n')
	if err != nil {
		c.t.Fatal(err)
	}
	return strings.TrimSpace(line)
}

// Whoever looks at the page sees a node die and its rank go on elsewhere.
func TestWebPage(t *testing.T) {
	tier.Site(t)
	asOneUser(t, func(t *testing.T, u user) {
		c := boot(t, u, 2, 1)
		b := browsertest.Open(t, c.webPage())
		b.Await("#empty", "No job yet")
		r := c.start(2*time.Minute, "-n", "2", "-ppn", "1", "--ckpt-interval", "1s", "lines", "400", "50000")
		b.Await("#answers", "Running", "Protected", "go to n3")
		b.Await("#lines", "rank 1 line")
		c.must("lam", "fail", string(c.nodeOf(1, 1)))
		b.Await("#answers", "1 recovery")
		b.Await("#chart", "n2", "n3")
		b.Await("#recovery", "lost node n2", "lost ranks rebuilt")
		if n := browsertest.Eval[int](b, `document.querySelectorAll("#chart rect.lost").length`); n != 1 {
			t.Errorf("%d lanes show a lost rank, want 1", n)
		}
		b.Picture("cluster", browsertest.Width, "light")
		if code, _ := r.wait(); code != 0 {
			t.Errorf("exit code %d: %s", code, r.err.String())
		}
		b.Await("#answers", "Done")
	})
}

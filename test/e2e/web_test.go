package e2e

import (
	"bufio"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/chromedp"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/test/browsertest"
	"github.com/lampause/lampause/test/tier"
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

// wantBars checks how many bars of each kind the timeline has.
func wantBars(t *testing.T, b *browsertest.Tab, want map[string]int) {
	t.Helper()
	for kind, n := range want {
		if got := browsertest.Eval[int](b, `document.querySelectorAll("#chart rect.`+kind+`").length`); got != n {
			t.Errorf("%d bars of the kind %q, want %d", got, kind, n)
		}
	}
}

// A move is no loss and a drained node no spare, also after a loss that takes the job back to before its moves.
func TestWebPageShowsMoves(t *testing.T) {
	tier.Site(t)
	asOneUser(t, func(t *testing.T, u user) {
		c := boot(t, u, 2, 2)
		address := c.webPage()
		b := browsertest.Open(t, address)
		s := c.shifts(1, "mpich", 24, "-n", "2", "-ppn", "1", "--ckpt-interval", "1h")
		s.must("lam", "checkpoint", "1")
		b.Await("#cluster", "4 nodes alive, 2 of them spares")

		s.must("lam", "drain", "n2")
		b.Await("#recovery", "drained n2", "moved from n2 to", "No work was repeated")
		b.Await("#answers", "Running", "1 move")
		b.Await("#cluster", "one of them a spare, 1 drained")
		wantBars(t, b, map[string]int{"moved": 1, "held": 1, "lost": 0, "back": 0, "again": 0})
		b.Picture("moved", browsertest.Width, "light")

		s.must("lam", "drain", "n1")
		b.Await("#answers", "2 moves")
		b.Await("#cluster", "no spare, 2 drained")
		last := string(s.nodeOf(1, 1))
		if out, err := c.command(time.Minute, "lam", "drain", last).CombinedOutput(); exitCode(err) != job.ExitNoNodes {
			t.Fatalf("a drain without a spare: %v\n%s", err, out)
		}
		b.Await("#nodes", "draining")
		b.Await("#answers", "draining "+last, "cannot go elsewhere")
		b.Picture("draining", browsertest.Width, "light")

		s.must("lam", "fail", last)
		b.Await("#answers", "Waits for a spare", "lam drain --off")
		s.must("lam", "drain", "--off", "n2")
		b.Await("#answers", "1 recovery, 2 moves")
		s.must("lam", "revive", last)
		b.Await("#cluster", "4 nodes alive, no spare, 2 drained")
		s.must("lam", "drain", "--off", last)
		b.Await("#cluster", "one of them a spare, 1 drained")

		b.Do(chromedp.Navigate("about:blank"), chromedp.Navigate(address)) // it has only what the cluster has stored
		b.Await("#recovery", "lost node "+last, "rolled back to epoch 1")
		b.Await("#legend", "moved live", "lost with its node")
		wantBars(t, b, map[string]int{"moved": 2, "held": 2, "lost": 1, "back": 1})
		b.Picture("moved-lost", browsertest.Width, "light")
		b.Do(chromedp.Click(chromedp.CSS("#recoveries button:first-child")))
		b.Await("#recovery", "moved from n2 to "+last)
		b.Picture("moved-lost-dark", browsertest.Width, "dark")
		s.ends()
		b.Await("#answers", "Done", "of work repeated; 2 moves")
		b.Picture("moved-lost-narrow", 420, "light")
	})
}

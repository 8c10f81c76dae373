package web

import (
	"os"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"

	"github.com/lampause/lampause/test/browsertest"
	"github.com/lampause/lampause/test/tier"
)

// TestPageTellsAStory shows one job through all that may happen to it, its cluster and the
// page.
func TestPageTellsAStory(t *testing.T) {
	tier.Site(t)
	s := serve(t)
	b := browsertest.Open(t, s.address)

	b.Await("#answers", "Running", "2 recoveries", "Protected, no spare", "epoch 10, 221 MB")
	b.Await("#chart", "rank 3", "n5")
	b.Await("#recovery", "lost node n4", "from n4 to n2", "rolled back", "81 ms")
	b.Await("#nodes", "n4", "dead", "waits for a spare")
	b.Await("#lines", "<b>boundary</b> & cells were clipped", "step   195")
	b.Picture("light", browsertest.Width, "light")
	b.Picture("dark", browsertest.Width, "dark")
	b.Picture("narrow", 420, "light")
	b.Picture("wide", 1440, "light")

	// Keys choose among the events that are drawn. The page asks again once it has them all, and the next
	// steps make it draw.
	for end := time.Now().Add(time.Minute); s.count("/v1/events") < 2; time.Sleep(10 * time.Millisecond) {
		if time.Now().After(end) {
			t.Fatal("the page does not follow the events")
		}
	}
	s.set("old", "nobody leads the cluster: no answer from n1, n3, n5; this is what n2 knew last")
	b.Await("#trouble", "Nobody leads")
	b.Await("#answers", "Not known", "Running at 16:2", "ranks stand still") // the clock runs while the browser starts
	b.Picture("leaderless", browsertest.Width, "light")
	s.set("old", "")
	b.Await("#answers", "2 recoveries")

	b.Do(chromedp.Focus(chromedp.CSS("#chart")), chromedp.KeyEvent(kb.End))
	b.Await("#reading", "epoch 10, 221 MB, 104 MB of it new; ranks stood still for 134 ms")
	b.Do(chromedp.KeyEvent(kb.ArrowLeft), chromedp.KeyEvent(kb.ArrowLeft))
	b.Await("#reading", "lost node n4; rolled back to epoch 7")
	b.Picture("keys", browsertest.Width, "light")

	recovering, err := os.ReadFile("testdata/recovering.json")
	if err != nil {
		t.Fatal(err)
	}
	s.set("/v1/jobs/1", string(recovering))
	b.Await("#answers", "Recovering")
	b.Picture("recovering", browsertest.Width, "light")

	s.set("/v1/jobs/1", edited(t, "/v1/jobs/1", map[string]any{"state": "DONE", "exit_code": 0, "ended": "2026-12-24T16:23:19Z", "epochs": []any{}}))
	b.Await("#answers", "Done", "ran 52 s")
	b.Picture("done", browsertest.Width, "light")

	s.set("/v1/jobs", "[]")
	b.Await("#empty", "No job yet", "mpirun -n 4")
	b.Picture("idle", browsertest.Width, "dark")

	s.silence()
	b.Await("#trouble", "No daemon of the cluster answers")
	b.Await("#heard", "as of")
	b.Picture("silent", browsertest.Width, "light")

	s.stop()
	b.Await("#trouble", "This page is not served any more")
	b.Picture("ended", browsertest.Width, "light")
}

// TestPageWithoutCluster waits for one.
func TestPageWithoutCluster(t *testing.T) {
	tier.Site(t)
	s := serve(t)
	s.silence()
	b := browsertest.Open(t, s.address)
	b.Await("#empty", "No cluster answers", "lam boot")
	b.Picture("none", browsertest.Width, "light")
	b.Do(chromedp.Navigate(strings.Split(s.address, "#")[0] + "?#" + strings.Repeat("A", 26)))
	b.Await("#trouble", "does not know the key")
}

// TestPageOfALargeJob: ranks of a node share a lane, and a run of hours is shown in parts.
func TestPageOfALargeJob(t *testing.T) {
	tier.Site(t)
	s := serve(t)
	large(s.lamd)
	b := browsertest.Open(t, s.address)
	b.Await("#jobs", "climate", "heat")
	b.Await("#chart", "0-15", "960-975")
	b.Await("#span", "1 min", "1 h", "All")
	b.Await("#lines", "99 %")
	if got, want := browsertest.Eval[string](b, `[...document.querySelectorAll("#lines span")].map(e => e.textContent).join("|")`), "day 1|day 2: 99 %"; got != want {
		t.Errorf("the output is %q, want %q", got, want)
	}
	b.Picture("large", browsertest.Width, "light")
	b.Do(chromedp.Click(chromedp.CSS("#span button:last-child")))
	b.Await("#chart", "12:00")
	b.Picture("large-all", browsertest.Width, "dark")
	b.Do(chromedp.Click(chromedp.CSS("#jobs button:first-child")))
	b.Await("#name", "heat")
}

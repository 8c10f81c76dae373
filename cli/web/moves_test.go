package web

import (
	"strings"
	"testing"
	"time"

	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"

	"github.com/lampause/lampause/internal/api/control"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/test/browsertest"
	"github.com/lampause/lampause/test/tier"
)

type fields = map[string]any

// told is an event of job 1, some seconds before the recording.
func told(ago int, name string, data fields) control.Event {
	return control.Event{Time: recorded().Add(-time.Duration(ago) * time.Second), Event: name, Job: 1, Epoch: 9, Data: data}
}

// retold opens the page of the recorded job with another past. Its pod 1 is on n5, and its pod 3 on n2.
func retold(t *testing.T, record fields, events ...control.Event) *browsertest.Tab {
	t.Helper()
	s := serve(t)
	var lines strings.Builder
	for i, e := range append([]control.Event{told(52, "job.submitted", nil), told(51, "job.running", nil)}, events...) {
		e.Seq = uint64(i + 1)
		lines.WriteString(text(t, e) + "\n")
	}
	if record["bills"] == nil {
		record["bills"] = []control.Bill{}
	}
	s.set("/v1/events", lines.String())
	s.set("/v1/jobs/1", edited(t, "/v1/jobs/1", record))
	return browsertest.Open(t, s.address)
}

// wantLanes checks what recoveries and moves did to the ranks: "held,back moved,lost" is for two ranks.
func wantLanes(t *testing.T, b *browsertest.Tab, want string) {
	t.Helper()
	got := browsertest.Eval[string](b, `[...document.querySelectorAll("#chart g:has(.runs)")].map(
		lane => [...lane.querySelectorAll("rect:not(.runs, .starts, .again)")].map(r => r.classList[0]).join()).join(" ")`)
	if got != want {
		t.Errorf("the lanes show %q, want %q", got, want)
	}
}

// TestPageTellsMovesApart has the cases that a real cluster passes too quickly, or only by chance.
func TestPageTellsMovesApart(t *testing.T) {
	tier.Site(t)
	one := []job.PodIndex{1}
	begun := told(20, "recovery.begun", fields{"incarnation": 2, "cause": "drained n4", "live": true, "pods": one, "unharmed": one, "from": []string{"n4"}})

	t.Run("under way", func(t *testing.T) {
		b := retold(t, fields{"state": "RECOVERING", "moving": true, "recoveries": 0}, begun)
		b.Await("#answers", "Moving", "drained n4; no rank is rolled back")
		wantLanes(t, b, "held moved held held")
	})
	t.Run("falls back", func(t *testing.T) {
		both := []job.PodIndex{1, 3}
		b := retold(t, fields{"recoveries": 1}, begun,
			told(19, "recovery.begun", fields{"cause": "lost node n6", "pods": both, "unharmed": one, "from": []string{"n4", "n6"}}),
			told(18, "recovery.done", fields{
				"incarnation": 3, "pods": both, "unharmed": one, "lost": []string{"n4", "n6"}, "spares": []string{"n5", "n2"}, "total_ms": 1000, "lost_work_ms": 9000,
			}))
		b.Await("#recovery", "Recovery", "a move failed: lost node n6; rolled back to epoch 9", "9.0 s of work were repeated")
		b.Await("#answers", "1 recovery")
		wantLanes(t, b, "back rebuilt back lost")
	})
	t.Run("given up", func(t *testing.T) {
		b := retold(t, fields{"recoveries": 1}, told(30, "move.abandoned", fields{"reason": "no room"}),
			told(20, "recovery.begun", fields{"cause": "drained n4", "pods": one, "unharmed": one, "from": []string{"n4"}}),
			told(19, "recovery.done", fields{
				"incarnation": 3, "pods": one, "unharmed": one, "lost": []string{"n4"}, "spares": []string{"n5"},
				"total_ms": 1000, "stop_ms": 50, "restore_ms": 900, "release_ms": 50, "lost_work_ms": 2000,
			}))
		b.Await("#recovery", "drained n4; rolled back to epoch 9, ranks went from n4 to n5", "other ranks stop")
		b.Await("#legend", "move given up", "rolled back and moved")
		wantLanes(t, b, "back rebuilt back back")
		b.Do(chromedp.Focus(chromedp.CSS("#chart")), chromedp.KeyEvent(kb.Home))
		b.Await("#reading", "a move was given up, and the job ran on: no room")
		b.Picture("given-up", browsertest.Width, "dark")
	})
	t.Run("events are gone", func(t *testing.T) {
		b := retold(t, fields{"recoveries": 40, "moves": 40, "bills": []control.Bill{{
			Incarnation: 3, Epoch: 8, Live: true, Pods: one, Unharmed: one, Lost: []job.NodeID{"n4"}, Spares: []job.NodeID{"n5"},
			Cause: "drained n4", AtMS: begun.Time.UnixMilli(), MS: map[string]float64{"total": 90},
		}}})
		b.Await("#recovery", "Move", "drained n4; ranks moved from n4 to n5 without a rollback; paused for 90 ms")
		b.Await("#answers", " s, 40 moves")
		wantLanes(t, b, "held moved held held")
	})
}

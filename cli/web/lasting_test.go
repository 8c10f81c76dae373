package web

import (
	"strings"
	"testing"
	"time"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/test/browsertest"
	"github.com/lampause/lampause/test/tier"
)

// TestPageNamesTheCheckpointThatCounts: the job went back to epoch 9, and the log dropped
// epoch 10, of which the events still tell.
func TestPageNamesTheCheckpointThatCounts(t *testing.T) {
	tier.Site(t)
	s := serve(t)
	s.set("/v1/jobs/1", edited(t, "/v1/jobs/1", map[string]any{"epoch": 9}))
	b := browsertest.Open(t, s.address)
	b.Await("#chart", "rank 3")
	b.Await("#answers", "epoch 9, 195 MB")
}

// TestForecastIsAskedForRarely: it costs the leader of a large cluster seconds, and all else is
// shown without it.
func TestForecastIsAskedForRarely(t *testing.T) {
	tier.Site(t)
	s := serve(t)
	s.set("/v1/spares", "cut")
	b := browsertest.Open(t, s.address)
	b.Await("#answers", "Running", "Being checked", "epoch 10")
	// The page waits after a refusal, and after an answer nine times as long as that took. Move its clock past both.
	browsertest.Eval[bool](b, `!!(performance.now = () => Infinity)`)
	s.set("/v1/spares", answer(t, "/v1/spares"))
	b.Await("#answers", "Protected, no spare")
	asked, looks := s.count("/v1/spares"), s.count("/v1/nodes")
	await(t, func() bool { return s.count("/v1/nodes") >= looks+3 })
	if n := s.count("/v1/spares"); n != asked {
		t.Errorf("asked %d times more, though nothing has changed", n-asked)
	}
	s.set("/v1/nodes", "[]")
	await(t, func() bool { return s.count("/v1/spares") > asked })
}

// await waits until something is so.
func await(t *testing.T, so func() bool) {
	t.Helper()
	for end := time.Now().Add(30 * time.Second); !so(); time.Sleep(20 * time.Millisecond) {
		if time.Now().After(end) {
			t.Fatal("that never happened")
		}
	}
}

// TestOutputAfterARestart: the job had ended, and all its output was read.
func TestOutputAfterARestart(t *testing.T) {
	tier.Site(t)
	s := serve(t)
	const whole = `{"rank":0,"fd":1,"offset":0,"data":"Zmlyc3QK","gen":3}` + "\n" + `{"end":true}` + "\n"
	s.set("/v1/jobs/1/output", whole)
	s.set("/v1/jobs/1", edited(t, "/v1/jobs/1", map[string]any{"state": "FAILED", "exit_code": 1, "ended": "2026-12-24T16:23:19Z"}))
	b := browsertest.Open(t, s.address)
	b.Await("#answers", "Failed")
	b.Await("#lines", "first")
	var frames strings.Builder
	for _, f := range []job.Output{
		{FD: 1, Data: []byte("taken back\n"), Gen: 4},
		{FD: 1, Gen: 5},
		{FD: 1, Offset: 50, Data: []byte("rest of a line\nsecond\n"), Gen: 5},
	} {
		frames.WriteString(text(t, f) + "\n")
	}
	s.set("/v1/jobs/1/output", frames.String())
	s.set("/v1/jobs/1", edited(t, "/v1/jobs/1", map[string]any{"incarnation": 4}))
	b.Await("#answers", "Running")
	b.Await("#lines", "second")
	if got := browsertest.Eval[string](b, `[...document.querySelectorAll("#lines span")].map(e => e.textContent).join("|")`); got != "second" {
		t.Errorf("the output is %q", got)
	}
}

// TestPageOpenedWhileNobodyLeads: what it shows is as old as the newest event.
func TestPageOpenedWhileNobodyLeads(t *testing.T) {
	tier.Site(t)
	s := serve(t)
	s.set("old", "nobody leads the cluster")
	b := browsertest.Open(t, s.address)
	b.Await("#heard", "as of 16:23:17")
	b.Await("#answers", "Running at 16:23:17")
	s.set("old", "")
	b.Await("#heard", "live")
}

// TestPageStaysOpen tells a page of 200,000 checkpoints, and of a job that is forgotten.
func TestPageStaysOpen(t *testing.T) {
	tier.Site(t)
	b := browsertest.Open(t, serve(t).address)
	got := browsertest.Eval[map[string]any](b, `import("/events.js").then(({ Events }) => {
		const all = new Events(), time = (n) => new Date(1e12 + n * 1000).toISOString();
		all.take({ seq: 1, time: time(1), job: 1, event: "job.submitted" });
		for (let n = 2; n <= 200000; n++) all.take({ seq: n, time: time(n), job: 1, event: "checkpoint.committed", epoch: n, data: { stall_ms: n === 777 ? 900 : 50 } });
		const kept = all.of(1);
		const again = all.take({ seq: 200000, time: time(200000), job: 1 });
		all.take({ seq: 200001, time: time(200001), job: 2, event: "job.submitted" });
		all.forget(1);
		const out = { few: kept.length <= 1000, first: kept[0].event, longest: kept.some((e) => e.epoch === 777),
			recent: kept.slice(-300).every((e, i) => e.epoch === 199701 + i), again, newest: all.newest() === 1e12 + 200001000, jobs: all.jobs().join() };
		all.take({ seq: 200001, time: time(5), job: 3, event: "job.submitted" });
		return { ...out, other: all.jobs().join() };
	})`)
	for name, want := range map[string]any{
		"few": true, "first": "job.submitted", "longest": true, "recent": true, "again": false, "newest": true, "jobs": "2", "other": "3",
	} {
		if got[name] != want {
			t.Errorf("%s: %v, want %v", name, got[name], want)
		}
	}
}

package cli

import (
	"encoding/json"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/lampause/lampause/internal/api/control"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/test/controltest"
)

// TestParseBy: a time of day is the next one, in the time zone of who asks.
func TestParseBy(t *testing.T) {
	zone := time.FixedZone("here", 3600)
	now := time.Date(2026, 12, 31, 17, 30, 0, 0, zone)
	for in, want := range map[string]time.Time{
		"2h":                   now.Add(2 * time.Hour),
		"1d":                   now.Add(24 * time.Hour),
		"02:00:00":             now.Add(2 * time.Hour),
		"18:00":                time.Date(2026, 12, 31, 18, 0, 0, 0, zone),
		"17:30":                time.Date(2027, 1, 1, 17, 30, 0, 0, zone),
		"06:00":                time.Date(2027, 1, 1, 6, 0, 0, 0, zone),
		"2027-01-02T18:00":     time.Date(2027, 1, 2, 18, 0, 0, 0, zone),
		"2027-01-02 18:00":     time.Date(2027, 1, 2, 18, 0, 0, 0, zone),
		"2027-01-02T18:00:00Z": time.Date(2027, 1, 2, 18, 0, 0, 0, time.UTC),
	} {
		if got, err := parseBy(in, now); err != nil || !got.Equal(want) {
			t.Errorf("%s: %v, %v", in, got, err)
		}
	}
	for _, in := range []string{"", "-2h", "0s", "25:00", "12-24", "soon", "2026-12-31T17:00", "2026-13-01T17:00"} {
		if got, err := parseBy(in, now); err == nil {
			t.Errorf("%q: %v", in, got)
		}
	}
}

// TestDrainBy: who drains nodes by a time hears at once which jobs cannot leave them.
func TestDrainBy(t *testing.T) {
	dir := controltest.Runtime(t)
	stays := ""
	mux := http.NewServeMux()
	mux.HandleFunc("POST /v1/nodes/drain", func(w http.ResponseWriter, r *http.Request) {
		var order control.Drain
		if err := json.NewDecoder(r.Body).Decode(&order); err != nil || time.Until(order.By) < time.Hour {
			t.Errorf("%+v, %v", order, err)
		}
		controltest.JSON(w, control.Drained{By: order.By, Jobs: []control.Leave{
			{Job: 2, Name: "cg", From: order.Nodes, Untried: true}, {Job: 3, Name: "mg", From: order.Nodes, Stays: stays},
		}})
	})
	controltest.Serve(t, dir, "n1", mux)
	code, out, stderr := lam(t, dir, "drain", "--by", "2h", "n2")
	if code != 0 || stderr != "" || !strings.HasPrefix(out, `job 2 (cg): leaves n2 in time if it can be checkpointed, which was not tried yet
job 3 (mg): leaves n2 in time
n2: nothing new goes there from now on; to be free by `) {
		t.Errorf("exit code %d\n%s%s", code, out, stderr)
	}
	stays = "there is no spare"
	code, out, stderr = lam(t, dir, "drain", "--by", "2h", "n2")
	if code != job.ExitNoNodes || !strings.Contains(out, "job 3 (mg): stays on n2: there is no spare\n") || !strings.Contains(stderr, "n2 will still have ranks of job 3") {
		t.Errorf("exit code %d\n%s%s", code, out, stderr)
	}
	if code, _, stderr = lam(t, dir, "drain", "--by", "2h", "--off", "n2"); code != job.ExitUsage {
		t.Errorf("exit code %d, %s", code, stderr)
	}
}

package metrics

import (
	"bytes"
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"

	"github.com/lampause/lampause/scheduler"
	"github.com/lampause/lampause/test/tier"
)

var update = flag.Bool("update", false, "write docs/metrics.md anew") //nolint:gochecknoglobals // a test flag

const monitoring = "../../../packaging/monitoring/"

// families returns all that the leader has, by name.
func families(t *testing.T) map[string]*dto.MetricFamily {
	t.Helper()
	now := prometheus.NewRegistry()
	now.MustRegister(sample{of(t, "n1").cfg, func(*scheduler.Job) bool { return true }})
	all, err := now.Gather()
	if err != nil {
		t.Fatal(err)
	}
	out := map[string]*dto.MetricFamily{}
	for _, f := range all {
		out[f.GetName()] = f
	}
	return out
}

// TestPage: docs/metrics.md lists what there is.
func TestPage(t *testing.T) {
	const page, begin, end = "../../../docs/metrics.md", "-update -->\n", "<!-- end -->"
	var table strings.Builder
	all := families(t)
	for _, name := range slices.Sorted(maps.Keys(all)) {
		var labels []string
		for _, l := range all[name].GetMetric()[0].GetLabel() {
			labels = append(labels, l.GetName())
		}
		series := strings.TrimSuffix(name+"{"+strings.Join(labels, ",")+"}", "{}")
		fmt.Fprintf(&table, "- `%s`: %s\n", series, all[name].GetHelp())
	}
	old, err := os.ReadFile(page)
	if err != nil {
		t.Fatal(err)
	}
	head, rest, ok := strings.Cut(string(old), begin)
	_, tail, ended := strings.Cut(rest, end)
	if !ok || !ended {
		t.Fatalf("%s has no place for the table", page)
	}
	want := head + begin + table.String() + end + tail
	if *update {
		if err := os.WriteFile(page, []byte(want), 0o644); err != nil {
			t.Fatal(err)
		}
	} else if want != string(old) {
		t.Errorf("%s is out of date: go test ./lamd/node/metrics -update", page)
	}
}

// TestMonitoring: the dashboard and the alert rules ask for metrics that exist.
func TestMonitoring(t *testing.T) {
	all := families(t)
	for _, name := range []string{"dashboard.json", "alerts.yml", "alerts_test.yml"} {
		b, err := os.ReadFile(monitoring + name)
		if err != nil {
			t.Fatal(err)
		}
		if strings.HasSuffix(name, ".json") && !json.Valid(b) {
			t.Errorf("%s is no JSON", name)
		}
		used := regexp.MustCompile(`\blam_[a-z_]+`).FindAllString(string(b), -1)
		if len(used) < 10 {
			t.Errorf("%s uses %d metrics only", name, len(used))
		}
		for _, u := range used {
			if all[u] == nil {
				t.Errorf("%s: no metric is called %s", name, u)
			}
		}
	}
}

// TestAlerts: the rules alert when they should, and only then.
func TestAlerts(t *testing.T) {
	tier.Site(t)
	promtool, err := exec.LookPath("promtool")
	if err != nil {
		t.Skip("needs promtool (Debian package prometheus)")
	}
	for _, args := range [][]string{{"check", "rules", "--lint=all", "--lint-fatal", "alerts.yml"}, {"test", "rules", "alerts_test.yml"}} {
		cmd := exec.CommandContext(context.WithoutCancel(t.Context()), promtool, args...)
		cmd.Dir = monitoring
		var out bytes.Buffer
		cmd.Stdout, cmd.Stderr = &out, &out
		if err := cmd.Run(); err != nil {
			t.Errorf("promtool %s: %v\n%s", strings.Join(args, " "), err, out.String())
		}
	}
}

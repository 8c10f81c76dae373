package bench

import (
	"bytes"
	"encoding/json"
	"errors"
	"io"
	"math"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/lampause/lampause/internal/api/control"
)

func TestSummarize(t *testing.T) {
	s := Summarize([]float64{4, 1, 3, 2})
	if s.Median != 2.5 || s.Min != 1 || s.Max != 4 || s.N != 4 || s.P90 < 3.6 || s.P90 > 3.8 || s.Values[0] != 4 {
		t.Errorf("%+v", s)
	}
	if s := Summarize([]float64{7}); s.Median != 7 || s.P90 != 7 {
		t.Errorf("%+v", s)
	}
	if s := Summarize(nil); s.N != 0 {
		t.Errorf("%+v", s)
	}
	if d := cmp.Diff([]float64{2, 0.5}, Ratios([]float64{4, 9, 1, 8}, []float64{2, 0, 2})); d != "" {
		t.Error(d)
	}
}

// The figures are those of a table of Student's t, and of the formulas by hand.
func TestStatistics(t *testing.T) {
	a, b := Summarize([]float64{1, 2, 3}), Summarize([]float64{4, 5, 6})
	line := Fit([]float64{0, 1, 2}, []float64{1, 2, 6})
	for name, c := range map[string]struct{ got, want float64 }{
		"margin":            {a.Margin(), 4.303 / math.Sqrt(3)},
		"chance":            {Chance(a, b), 0.0213},
		"chance of one run": {Chance(a, Summarize([]float64{9})), 1},
		"chance, no noise":  {Chance(Summarize([]float64{1, 1}), Summarize([]float64{2, 2})), 0},
		"slope":             {line.Slope, 2.5},
		"intercept":         {line.Intercept, 0.5},
		"explained":         {line.R2, 12.5 / 14},
		"slope over one x":  {Fit([]float64{1, 1}, []float64{2, 4}).Slope, 0},
	} {
		if !(math.Abs(c.got-c.want) < 0.001) {
			t.Errorf("%s: %v, want %v", name, c.got, c.want)
		}
	}
}

func TestNASAsOutput(t *testing.T) {
	o := Outcome{Stdout: " Initialization time = 3.0\n Time in seconds =         0.48\n Verification    =         SUCCESSFUL\n"}
	if v, ok := o.Seconds(); !ok || v != 0.48 || !o.Verified() {
		t.Errorf("%v s, %v, verified: %v", v, ok, o.Verified())
	}
	for _, wrong := range []string{" Verification    =       UNSUCCESSFUL\n", "cg.S VERIFICATION FAILED\n", ""} {
		if (Outcome{Stdout: wrong}).Verified() {
			t.Errorf("%q is taken for verified", wrong)
		}
	}
}

func TestPauseMS(t *testing.T) {
	for _, tt := range []struct {
		bill map[string]float64
		want float64
	}{
		{map[string]float64{"total": 2100, "detect": 900, "fence": 2000}, 100},
		{map[string]float64{"total": 10, "detect": 900, "fence": 11}, 0},
		{map[string]float64{"total": 500, "fence": 300, "start": 120, "fill": 240, "restore": 20, "release": 30}, 390}, // loaded meanwhile
		{map[string]float64{"total": 800, "fence": 300, "start": 120, "fill": 240, "restore": 260, "release": 30}, 500},
		{map[string]float64{"stop": 1, "rollback": 90, "restore": 80, "rewire": 2, "refill": 3}, 96},
	} {
		if got := PauseMS(tt.bill); got != tt.want {
			t.Errorf("%v: %v, want %v", tt.bill, got, tt.want)
		}
	}
}

func TestSeconds(t *testing.T) {
	if v, ok := (Outcome{Stdout: "x\n# time 1.500 s\n# time 3 Mop/s\n"}).Seconds(); !ok || v != 1.5 {
		t.Errorf("%v %v", v, ok)
	}
	if _, ok := (Outcome{Stdout: "# time 3 Mop/s\n"}).Seconds(); ok {
		t.Error("found a time where there is none")
	}
}

func TestDigestLines(t *testing.T) {
	got := digests("step 1000 digest 00ff\nx\nstep 2000 digest 01\nstep 30")
	if d := cmp.Diff(map[int]string{1000: "00ff", 2000: "01"}, got); d != "" {
		t.Error(d)
	}
}

func TestLines(t *testing.T) {
	var lines []string
	b := &lineBuffer{each: func(l string) { lines = append(lines, l) }}
	for _, part := range []string{"a", "b\n\nc\nd"} {
		if _, err := b.Write([]byte(part)); err != nil {
			t.Fatal(err)
		}
	}
	if d := cmp.Diff([]string{"ab", "", "c"}, lines); d != "" || b.String() != "ab\n\nc\nd" {
		t.Errorf("%s, %q", d, b.String())
	}
}

func TestSuiteRefuses(t *testing.T) {
	if _, err := (&Suite{Ranks: 1 << 20}).Run(t.Context()); !errors.Is(err, ErrTooFewCores) {
		t.Error(err)
	}
	if _, err := (&Suite{Ranks: 1, Parts: []string{"nothing"}}).Run(t.Context()); err == nil || !strings.Contains(err.Error(), AllParts) {
		t.Error(err)
	}
}

func TestStartReportsALauncherThatFails(t *testing.T) {
	r, err := StartIn(t.Context(), t.TempDir(), os.Environ(), "sh", "-c", "echo no cluster >&2; exit 69")
	if err != nil {
		t.Fatal(err)
	}
	<-r.Ended()
	r.client = control.NewClient(func() []string { return nil }, t.TempDir())
	if _, err := r.Job(t.Context()); err == nil || !strings.Contains(err.Error(), "no cluster") {
		t.Error(err)
	}
	if o, err := r.Wait(); err != nil || o.Code != 69 {
		t.Errorf("%+v, %v", o, err)
	}
}

func TestKillEndsTheLauncherWithoutACluster(t *testing.T) {
	r, err := StartIn(t.Context(), t.TempDir(), os.Environ(), "sleep", "600")
	if err != nil {
		t.Fatal(err)
	}
	if err := r.RunFor(t.Context(), time.Millisecond); err != nil || r.Over() {
		t.Fatalf("ended early: %v", err)
	}
	r.client = control.NewClient(func() []string { return nil }, t.TempDir())
	if err := r.Kill(t.Context()); !errors.Is(err, control.ErrNoDaemon) || !r.Over() {
		t.Errorf("over: %v, error: %v", r.Over(), err)
	}
}

func TestWriteTable(t *testing.T) {
	s := Summarize([]float64{1, 2, 3})
	r := Result{
		Ranks: 4, Machine: Machine{Cores: 4, CPU: "cpu", Kernel: "6.18", Root: true, Date: "2026-01-01"},
		Launch: &Launch{LamMS: s, LoopMS: s},
		Compared: []Comparison{
			{What: "8 bytes one way, MPICH", Unit: "us", Near: true, Ways: []Timed{{Name: "lampause", Sample: s}, {Name: "its own launcher", Sample: s}}},
			{What: "cg.B, Open MPI", Unit: "s", Ways: []Timed{{Name: "lampause", Sample: Summarize([]float64{2, 3, 3.6})}, {Name: "plain", Sample: s}, {Name: "loopback", Sample: s}}},
		},
		Overhead: &Overhead{IntervalS: 30, DirtyMB: 64, WithS: s, WithoutS: s, RatioOf: s, Epochs: 4},
		Stall:    &Stall{MB: 500, Parts: map[string]Sample{"stall_ms": s, "write_ms": Summarize([]float64{500}), "copy_ms": Summarize([]float64{10})}},
		Recovery: &Recovery{MB: 500, Parts: map[string]Sample{"total": s}, PauseMS: s, Equal: true},
		Restart:  &Restart{RestartMS: s, RebootMS: s, PauseToRestart: 0.3, PauseToReboot: 0.1},
	}
	print := func(format string) string {
		t.Helper()
		var out bytes.Buffer
		if err := Write(&out, r, format); err != nil {
			t.Fatal(err)
		}
		return out.String()
	}
	table := print(Table)
	for _, want := range []string{
		"4 ranks, 4 cores, cpu, Linux 6.18, as root", "stall of a checkpoint of 500 MB", "digests equal",
		"cg.B, Open MPI", "8 bytes one way, MPICH", "<= 1.10", "0.100", "missed", "met",
	} {
		if !strings.Contains(table, want) {
			t.Errorf("no %q in\n%s", want, table)
		}
	}
	if i, j := strings.Index(table, "  write"), strings.Index(table, "  copy"); i < 0 || j < i {
		t.Errorf("parts are not sorted by size:\n%s", table)
	}
	if md := print(Markdown); !strings.Contains(md, "| – plain | 2.000 s (1.000 to 3.000, 3) |  |  |\n| – ratio | 1.500 (1.200 to 2.000, 3) | <= 1.00 + 0.02 noise | **missed** |") {
		t.Errorf("markdown:\n%s", md)
	}
	var back struct {
		Ranks int
		Rows  []Row
	}
	if err := json.Unmarshal([]byte(print(JSON)), &back); err != nil || back.Ranks != 4 || len(back.Rows) != len(r.Rows()) {
		t.Errorf("JSON: %+v, %v", back, err)
	}
	if err := Write(io.Discard, r, "xml"); err == nil || !strings.Contains(err.Error(), "table, md or json") {
		t.Error(err)
	}
}

func TestVerdicts(t *testing.T) {
	s := Summarize([]float64{20})
	r := Result{Recovery: &Recovery{MB: 500, PauseMS: s}, Stall: &Stall{MB: 500, Parts: map[string]Sample{"stall_ms": s}}}
	var got []string
	for _, x := range r.Rows() {
		got = append(got, x.Verdict)
	}
	// A recovery with other digests is none, however fast.
	if d := cmp.Diff([]string{"", Missed}, got); d != "" {
		t.Error(d)
	}
}

func TestVerdictsOnSizes(t *testing.T) {
	one := func(v float64) Sample { return Summarize([]float64{v}) }
	size := func(nodes int, percent, stall, pause float64) Size {
		return Size{
			Nodes: nodes, Quiet: map[string]Cost{"voter": {Percent: one(percent)}},
			Stall: &Stall{Parts: map[string]Sample{"stall_ms": one(stall)}}, Recovery: &Recovery{PauseMS: one(pause), Equal: true},
		}
	}
	var got []string
	for _, x := range (Result{Sizes: []Size{size(4, 0.2, 10, 100), size(16, 0.4, 20, 201), {Nodes: 64}}}).Rows() {
		if x.Verdict != "" {
			got = append(got, x.Verdict)
		}
	}
	if d := cmp.Diff([]string{Met, Missed, Met, Missed}, got); d != "" {
		t.Error(d)
	}
}

func TestFigures(t *testing.T) {
	got := figures(Trips, Outcome{Stdout: "8 bytes: 0.531 us\n65536 bytes: 11.200 us\n# time 2.003 s\n"})
	want := []measured{{"8 bytes one way", "us", 0.531}, {"65536 bytes one way", "us", 11.2}}
	if !slices.Equal(got, want) {
		t.Errorf("%+v", got)
	}
	if got := figures("cg.A", Outcome{Stdout: "# time 1.5 s\n"}); !slices.Equal(got, []measured{{"cg.A", "s", 1.5}}) {
		t.Errorf("%+v", got)
	}
}

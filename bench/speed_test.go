package bench

import (
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/lampause/lampause/test/progtest"
	"github.com/lampause/lampause/test/tier"
)

// A program does a step in 10 ms. It is frozen for 200 ms, repeats two steps after a pause of a second,
// and prints a tick from before the checkpoint again. The last line is not complete.
const rolledBack = `tick 0 1000000
tick 1 1010000
tick 2 1220000
something else
tick 3 1230000
tick 1 1010000
tick 2 2230000
tick 3 2240000
tick 4 2250000
tick 5 22`

func TestTicks(t *testing.T) {
	const ms = time.Millisecond
	all, start := parseTicks(rolledBack), time.UnixMicro(1_000_000)
	if len(all) != 7 || len(all.after(start)) != 6 {
		t.Fatalf("%v", all)
	}
	for name, c := range map[string]struct {
		ticks        ticks
		from         time.Time
		longest, sum time.Duration
	}{
		"pauses":                   {all, start, 1000 * ms, 1210 * ms},
		"pauses and repeated work": {all.kept(), start, 1220 * ms, 1220 * ms},
		"a pause that has begun":   {all, start.Add(500 * ms), 1000 * ms, 1000 * ms},
		"no pause":                 {all, start.Add(1235 * ms), 10 * ms, 10 * ms},
		"no ticks":                 {nil, start, 0, 0},
	} {
		if longest, sum := c.ticks.pauses(c.from); longest != c.longest || sum != c.sum {
			t.Errorf("%s: the longest is %v of %v, want %v of %v", name, longest, sum, c.longest, c.sum)
		}
	}
}

func TestWaitsSince(t *testing.T) {
	before := Waits{1: 10, 2: 50}
	if most, known := (Waits{1: 40, 2: 60, 3: 99}).Since(before); most != 30 || !known {
		t.Errorf("%v, %v", most, known)
	}
	if _, known := (Waits{1: 40}).Since(before); known {
		t.Error("known although a rank has ended")
	}
	if _, known := before.Since(nil); known {
		t.Error("known without ranks")
	}
}

func TestRoom(t *testing.T) {
	parts := new(speed).parts()
	for _, c := range []struct {
		part string
		room room
		want string
	}{
		{"stalls", room{memory: 15000, disk: 32500}, ""},
		{"stalls", room{memory: 6000, disk: 32500}, "needs 15000 MB of memory at 2500 MB a rank, and 6000 are available: choose -sizes up to 1000"},
		{"stalls", room{dir: "/tmp", memory: 15000, disk: 700}, "needs 17500 MB in /tmp at 2500 MB a rank, and 700 are free: set TMPDIR, or choose -sizes up to 100"},
		{"cold", room{dir: "/tmp", memory: 15000, disk: 32500, inMemory: true}, "/tmp is in memory"},
	} {
		err := c.room.fits(c.part, parts[c.part], 2500)
		if (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s with %+v: %v, want %q", c.part, c.room, err, c.want)
		}
	}
}

func TestSpeedRefuses(t *testing.T) {
	for want, s := range map[string]*Suite{
		"each must be from 10":   {SizesMB: []int{250, 0}},
		"at least one is needed": {Rounds: -1},
		"both must be positive":  {PerNode: -1},
		"checkpoints of LAMMPS":  {LAMMPSInterval: -1},
		"part durable needs":     {SizesMB: []int{1 << 20}, Parts: []string{"durable"}},
		"choose -cost-mb up to":  {CostMB: 1 << 20, Parts: []string{"cost"}},
		"a second or more":       {CostTime: -1},
		"part files needs":       {FilesScale: 1e9, Parts: []string{"files"}},
		"must be positive":       {FilesScale: -1, Parts: []string{"files"}},
		"not one of build":       {FilesOnly: []string{"tar"}, Parts: []string{"files"}},
	} {
		if _, err := s.Run(t.Context()); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%v, want %q", err, want)
		}
	}
}

func TestPartsAreSelected(t *testing.T) {
	every := AllParts + " " + sizedParts
	for given, want := range map[string]string{
		"": AllParts + " " + SpeedParts + " " + fullParts + " " + networkParts + " " + costParts, "speed": SpeedParts, "wide stall": "stall wide",
		"full": "durable " + fullParts + " cost-cluster", "lammps": "lammps", "hostnet": networkParts,
		"cost": costParts, "cost-job cost-node": "cost-node cost-job", "lost": "cost-cluster",
	} {
		if got := (&Suite{Parts: strings.Fields(given)}).wanted(every); strings.Join(got, " ") != want {
			t.Errorf("%q selects %q", given, got)
		}
	}
	for name := range strings.FieldsSeq(sizedParts) {
		if new(speed).parts()[name].run == nil {
			t.Errorf("nothing measures %s", name)
		}
	}
}

func TestRivalRows(t *testing.T) {
	s := &speed{broken: map[string]string{"b": "not installed"}}
	ours := Summarize([]float64{1, 8, 3})
	s.rival("a", ours, Summarize([]float64{2, 4, 1}), 1.5, "")
	s.rival("b", ours, Sample{}, 1.5, "")
	var md strings.Builder
	if err := Write(&md, Result{speed: s.list}, Markdown); err != nil {
		t.Fatal(err)
	}
	_, got, _ := strings.Cut(md.String(), "|---|---|---|---|\n")
	if d := cmp.Diff(`| – a | 2.000 s (1.000 to 4.000, 3) |  |  |
| – ratio to a | 2.000 (0.500 to 3.000, 3) | <= 1.5 | **missed** |
| – b | not installed |  |  |
`, got); d != "" {
		t.Error(d)
	}
}

// TestSpeedParts sees that each part gives its figures, whatever they are.
func TestSpeedParts(t *testing.T) {
	tier.Cluster(t)
	progtest.NeedMPI(t)
	bin := t.TempDir()
	if err := progtest.Programs(t.Context(), "..", bin); err != nil {
		t.Fatal(err)
	}
	lam := filepath.Join(bin, "lam")
	parts, want := "durable cold move", 4
	if tier.Turn(t, "the other parts") {
		parts, want = SpeedParts, 10
	}
	s := &Suite{
		Lam: lam, Rounds: 1, SizesMB: []int{20}, Parts: strings.Fields(parts),
		FilesOnly: []string{"appends", "creates"}, FilesScale: 0.01,
	}
	r, err := s.Run(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	judged := 0
	for _, row := range r.Rows() {
		if row.Verdict != "" && row.Sample.Median > 0 && !strings.Contains(row.Name, criuName) {
			judged++
		}
	}
	if judged != want {
		t.Errorf("%d figures have a verdict, want %d: %+v", judged, want, r.Rows())
	}
}

package eval

import (
	"context"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/lampause/lampause/bench"
)

func TestPrograms(t *testing.T) {
	for _, c := range []struct{ words, classes, want string }{
		{"", "", "cg.B ep.A"},
		{"", "w,S", "cg.W cg.S ep.W ep.S"},
		{"MG.b cg mg", "B", "mg.B cg.B"},
		{"cg", "", "which class"},
		{"cg.AB", "", "not one of"},
		{"cg.D", "", "not one of"},
		{"cg.", "A", "not one of"},
		{"../cg.A", "", "no NAS program"},
	} {
		names, err := Programs(strings.Fields(c.words), strings.FieldsFunc(c.classes, func(r rune) bool { return r == ',' }), "cg.B ep.A", bench.Classes)
		if got := strings.Join(names, " "); got != c.want && (err == nil || !strings.Contains(err.Error(), c.want)) {
			t.Errorf("%q in classes %q: %q, %v; want %q", c.words, c.classes, got, err, c.want)
		}
	}
	for _, list := range []string{Full, Quick} {
		if _, err := Programs(nil, nil, list, bench.Classes); err != nil {
			t.Error(err)
		}
	}
}

func TestInNPB(t *testing.T) {
	dir := t.TempDir()
	for _, name := range []string{"cg.A.4", "cg.A.8", "ep.D.x", "ep.A.x.ep_io", "dt.A.x", "README"} {
		if err := os.WriteFile(filepath.Join(dir, name), nil, 0o700); err != nil {
			t.Fatal(err)
		}
	}
	if got, err := InNPB(dir); got != "cg.A ep.D" {
		t.Errorf("%q, %v", got, err)
	}
}

func TestUnfit(t *testing.T) {
	for _, c := range []struct {
		name      string
		ranks     int
		npb, fits bool
	}{
		{"ep.A", 3, false, true},
		{"cg.A", 3, false, false},
		{"cg.A", 8, true, true},
		{"bt.A", 8, false, true},
		{"bt.A", 8, true, false},
		{"sp.A", 9, true, true},
		{"sp.A", 9, false, false},
	} {
		if why := unfit(c.name, c.ranks, c.npb); (why == "") != c.fits {
			t.Errorf("%+v: %q", c, why)
		}
	}
}

func TestProgress(t *testing.T) {
	trials := []*trial{{}, {}, {}}
	if p := progress(trials, 2); p != (Progress{All: 24}) {
		t.Errorf("at the start: %+v", p)
	}
	trials[0].runs, trials[0].spent = 4, 40*time.Second
	trials[1].runs, trials[1].spent = 1, 30*time.Second
	if p := progress(trials, 2); p.Done != 5 || p.Left != (4*10+7*30+8*20)*time.Second {
		t.Errorf("%+v", p)
	}
}

// noisy is an evaluation whose figures stray by 3 %; the stall of its first case is stall.
func noisy(rng *rand.Rand, stall float64) Result {
	r := Result{Version: Version}
	for i, name := range strings.Fields(Full) {
		c := &Case{Program: name, Nodes: 2, Ranks: 2}
		for range 5 {
			for _, s := range []*bench.Sample{&c.PlainS, &c.LamS, &c.CostS, &c.StallMS, &c.PauseMS, &c.RestartMS} {
				mean := 100.0
				if i == 0 && s == &c.StallMS {
					mean = stall
				}
				s.Add(mean * (1 + 0.03*rng.NormFloat64()))
			}
		}
		r.Cases = append(r.Cases, c)
	}
	return r
}

func beyond(c Comparison) (names []string) {
	for _, x := range c.Changes {
		if x.Beyond {
			names = append(names, x.Case+": "+x.What)
		}
	}
	return names
}

// Of 56 figures, each tested alone at 5 %, one would look changed nearly every time.
func TestCompareTellsChangesFromNoise(t *testing.T) {
	const pairs = 200
	rng := rand.New(rand.NewPCG(1, 2))
	alarms, found := 0, 0
	for range pairs {
		if len(beyond(Compare(noisy(rng, 100), noisy(rng, 100)))) > 0 {
			alarms++
		}
		if slices.Contains(beyond(Compare(noisy(rng, 100), noisy(rng, 125))), "bt.A on 2: stall") {
			found++
		}
	}
	if alarms > pairs*8/100 || found < pairs*95/100 {
		t.Errorf("of %d pairs %d with a false alarm; a stall that is a quarter longer was found in %d", pairs, alarms, found)
	}
}

func TestCompareSaysWhatIsUnlike(t *testing.T) {
	two := func(v float64) bench.Sample { return bench.Summarize([]float64{v, v}) }
	a := Result{Machine: bench.Machine{Cores: 2}, Cases: []*Case{
		{Program: "cg.A", Nodes: 2, FirstMB: two(100), NextMB: two(10), PauseMS: two(1)}, {Program: "cg.A", Nodes: 4},
	}}
	b := Result{Machine: bench.Machine{Cores: 4}, Cases: []*Case{
		{Program: "cg.A", Nodes: 2, FirstMB: two(101), NextMB: two(20), PauseMS: bench.Summarize([]float64{9})}, {Program: "cg.A", Nodes: 4, NPB: true},
	}}
	got := Compare(a, b)
	want := []string{
		"cores: 2, then 4", "cg.A on 4 is only in the first", "cg.A on 4 is only in the second",
		"1 figures are not compared: it takes two rounds or more in both to know the noise",
	}
	if d := cmp.Diff(want, got.Notes) + cmp.Diff([]string{"cg.A on 2: next image"}, beyond(got)); d != "" {
		t.Error(d)
	}
}

func TestResultAsAFile(t *testing.T) {
	want, path := noisy(rand.New(rand.NewPCG(1, 2)), 100), filepath.Join(t.TempDir(), "result.json")
	if err := want.Write(path); err != nil {
		t.Fatal(err)
	}
	if got, err := Read(path); err != nil || !cmp.Equal(want, got) {
		t.Errorf("%v\n%s", err, cmp.Diff(want, got))
	}
	for text, why := range map[string]string{
		`{"version":2,"cases":[{}]}`: "version 2", `{"version":1,"cases":[null]}`: "no cases", `{"ranks":4}`: "no cases", `[`: "not the result.json",
	} {
		if _, err := parse([]byte(text)); err == nil || !strings.Contains(err.Error(), why) {
			t.Errorf("%s: %v, want %q", text, err, why)
		}
	}
}

func FuzzParse(f *testing.F) {
	f.Add(`{"version":1,"cases":[{"program":"cg.A","lam_s":{"n":7,"values":[1,2]},"plain_s":{"values":[0,1]},"recovery_ms":{"fence":{"n":3}}}]}`)
	f.Fuzz(func(t *testing.T, text string) {
		if r, err := parse([]byte(text)); err == nil {
			Compare(r, r)
		}
	})
}

// Half of a command of the user would leave a host switched off.
func TestCommandsOutliveAnInterrupt(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	err := shell(`echo "$NODE leads its session: $(($(cut -d" " -f6 /proc/$$/stat) == $$))"; exit 3`)(ctx, "h7")
	if err == nil || !strings.HasSuffix(err.Error(), "exit status 3: h7 leads its session: 1") {
		t.Error(err)
	}
}

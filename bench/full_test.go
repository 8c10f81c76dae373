package bench

import (
	"context"
	"errors"
	"os/exec"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

func TestSplitOf(t *testing.T) {
	for name, c := range map[string]struct {
		one, two float64
		want     split
	}{
		"a fifth is serial":        {10, 6, split{2, 8}},
		"all is serial":            {10, 10, split{10, 0}},
		"slower on two":            {10, 11, split{11, 0}},
		"more than twice as fast":  {10, 4, split{0, 8}},
		"a difference below noise": {1, -1, split{}},
	} {
		if got := splitOf(c.one, c.two); got != c.want {
			t.Errorf("%s: %+v, want %+v", name, got, c.want)
		}
	}
}

// Without memory, 64 ranks stall for 1 s serially and 128 s in parallel. 4 GB add 0.5 s and 64 s.
func TestSerialRows(t *testing.T) {
	stall := func(seconds float64) findings { return findings{"stall": Summarize([]float64{seconds})} }
	s := &speed{Suite: &Suite{PerNode: 64}}
	s.serialRows([2]findings{stall(129), stall(65)}, [2]findings{stall(193.5), stall(97.5)}, 4096)
	if got, want := s.list[0].Sample.Median, 100*1.5/193.5; got != want {
		t.Errorf("%s: %v, want %v", s.list[0].Name, got, want)
	}
	if r := s.list[5]; !strings.Contains(r.Name, "projection") || r.Sample.Median != 2*(1+1)+100*(0.5+0.5) {
		t.Errorf("%s: %v", r.Name, r.Sample.Median)
	}
}

func TestOnCores(t *testing.T) {
	cores := func(ctx context.Context) string {
		out, err := exec.CommandContext(ctx, "env", "-i", "nproc").Output()
		if err != nil {
			t.Fatal(err)
		}
		return strings.TrimSpace(string(out))
	}
	before, inside := cores(t.Context()), ""
	err := onCores(1, func(ctx context.Context, _ string) error {
		inside = cores(ctx)
		return nil
	})(t.Context(), "")
	if after := cores(t.Context()); err != nil || inside != "1" || after != before {
		t.Errorf("%s cores, then %s, then %s: %v", before, inside, after, err)
	}
}

func TestFiguresOfFullParts(t *testing.T) {
	if d := cmp.Diff(map[int]float64{0: 0, 1: 4096}, hugeKB("huge 0 2048\ntick 1 2\nhuge 1 4096\nhuge 0 0\nhuge 1 40")); d != "" {
		t.Error(d)
	}
	if s, err := loopSeconds("1000 1.6\nLoop time of 7.25 on 2 procs for 1000 steps with 32000 atoms\n"); s != 7.25 || err != nil {
		t.Errorf("%v, %v", s, err)
	}
	if _, err := loopSeconds("ERROR: no input"); err == nil {
		t.Error("a loop time without a run")
	}
	for listed, want := range map[string]int64{`[]`: 0, `[{"checkpoint":null}]`: 0, `[{"checkpoint":{"size_bytes":5}}]`: 5} {
		if got, err := storedBytes(listed); got != want || err != nil {
			t.Errorf("%s: %v, %v", listed, got, err)
		}
	}
}

// A missing Slurm and a rival that does not run are notes, not errors.
func TestMissingReferences(t *testing.T) {
	s := &speed{rounds: 1, broken: map[string]string{criuName: "failed: too many open files"}, Suite: &Suite{
		dir:       t.TempDir(),
		WithSlurm: func(func(string, []string)) error { return errors.New("none\nanswers") },
	}}
	lost := Summarize([]float64{0})
	s.add("lost", "s", lost, "")
	s.rival(criuName, lost, Sample{}, 0.5, "")
	var md strings.Builder
	if err := errors.Join(s.srun(t.Context(), 10), Write(&md, Result{speed: s.list}, Markdown)); err != nil {
		t.Fatal(err)
	}
	_, got, _ := strings.Cut(md.String(), "|---|---|---|---|\n")
	if d := cmp.Diff(`| lost | 0 s |  |  |
| – CRIU | failed: too many open files |  |  |
| stall of 10 MB under lam sbatch and srun | skipped: none answers |  |  |
`, got); d != "" {
		t.Error(d)
	}
}

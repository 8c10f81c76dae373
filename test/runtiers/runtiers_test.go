package main

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/google/go-cmp/cmp"

	"github.com/lampause/lampause/test/testreport"
)

func files(texts map[string]string) fstest.MapFS {
	all := fstest.MapFS{}
	for name, text := range texts {
		all[name] = &fstest.MapFile{Data: []byte(text)}
	}
	return all
}

func batchesOf(t *testing.T, all inventory, tier string) (batches []batch) {
	t.Helper()
	stages, err := all.plan(tier, true)
	if err != nil {
		t.Fatal(err)
	}
	for _, s := range stages {
		batches = append(batches, s.batches...)
	}
	return batches
}

func TestPlan(t *testing.T) {
	all, err := scan(files(map[string]string{
		"new/a_test.go": `package p
			func TestMain(m *testing.M) {}
			func Testify() {}
			func TestPlain(t *testing.T) { t.Parallel() }
			func FuzzSeeds(f *testing.F) {}
			func TestSweep(t *testing.T) { tier.Engine(t) }`,
		"new/testdata/b_test.go": "no Go",
		"test/e2e/a_test.go": `package p
			func TestLast(t *testing.T) { tier.Final(t) }
			func TestBoot(t *testing.T) {}
			func TestSlurm(t *testing.T) { tier.Site(t) }`,
	}))
	if err != nil {
		t.Fatal(err)
	}
	for tier, want := range map[string][]string{
		quick:   {"new ^(TestPlain|FuzzSeeds)$", "test/e2e ^(TestBoot)$", "test/e2e ^(TestLast)$"},
		engine:  {"new ^(TestSweep)$", "new as user ^(TestSweep|TestPlain|FuzzSeeds)$"},
		cluster: nil,
		site:    {"test/e2e ^(TestSlurm)$"},
	} {
		var got []string
		for _, b := range batchesOf(t, all, tier) {
			got = append(got, b.label()+" "+b.pattern())
		}
		if d := cmp.Diff(want, got); d != "" {
			t.Errorf("tier %s:\n%s", tier, d)
		}
	}
	if _, err := all.plan("motor", false); err == nil {
		t.Error("an unknown tier has a plan")
	}
}

// The tiers together run each test of this module once, and those of the engine as an ordinary user, too.
func TestTiersCoverTheModule(t *testing.T) {
	all, err := scan(os.DirFS("../.."))
	if err != nil {
		t.Fatal(err)
	}
	runs := map[string]int{}
	for _, tier := range []string{quick, engine, cluster, site} {
		for _, b := range batchesOf(t, all, tier) {
			for _, test := range b.tests {
				runs[b.label()+" "+test]++
			}
		}
	}
	for dir, tiers := range all {
		for tier, tests := range tiers {
			want := 1
			if tier == "guests" && dir == "test/guests" { // has a command of its own
				want = 0
			}
			for _, test := range tests {
				if n := runs[dir+" "+test]; n != want {
					t.Errorf("%s %s runs %d times, want %d", dir, test, n, want)
				}
				if n := runs[dir+" as user "+test]; tier == engine && n != 1 {
					t.Errorf("%s %s runs %d times as an ordinary user", dir, test, n)
				}
			}
		}
	}
	for _, dir := range slices.Concat(exclusive, oneUser, sourceOnly, alwaysWithRace) {
		if all[dir] == nil {
			t.Errorf("plan.go names %s, which has no tests", dir)
		}
	}
}

// Every way in which a test does not pass reaches the report.
func TestFailuresAreReported(t *testing.T) {
	const head = "package p\nimport \"testing\"\n"
	dir := t.TempDir()
	err := os.CopyFS(dir, files(map[string]string{
		"go.mod":           "module m\ngo 1.26\n",
		"mixed/a_test.go":  head + `func TestGood(*testing.T) {}; func TestBad(t *testing.T) { t.Error("wrong digits") }`,
		"broken/a_test.go": head + `func TestA(*testing.T) { undeclared() }`,
		"silent/a_test.go": head + `func TestMain(*testing.M) {}; func TestNever(*testing.T) {}`,
	}))
	if err != nil {
		t.Fatal(err)
	}
	t.Chdir(dir)
	var events, report strings.Builder
	if err := (&runner{parallel: 2, out: &events}).run(t.Context(), []string{quick}); err != nil {
		t.Fatal(err)
	}
	sum := testreport.New(&report)
	if err := sum.Read(strings.NewReader(events.String())); err != nil {
		t.Fatal(err)
	}
	fmt.Fprintln(&report, sum.Finish())
	for _, want := range []string{"wrong digits", "undefined: undeclared", "did not run: TestNever", "1 passed, 3 failed, 0 skipped"} {
		if !strings.Contains(report.String(), want) {
			t.Errorf("the report lacks %q:\n%s", want, report.String())
		}
	}
}

package main

import (
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// moduleSample returns all units of this module, and a sample of five minutes.
func moduleSample(t *testing.T) ([]unit, sample) {
	t.Helper()
	all, err := scan(os.DirFS("../.."))
	if err != nil {
		t.Fatal(err)
	}
	stages := all.raceStages()
	for _, tier := range []string{engine, cluster, site} {
		stages = append(stages, stage{batches: batchesOf(t, all, tier)})
	}
	d, err := readDurations("../../" + durationsFile)
	if err != nil {
		t.Fatal(err)
	}
	return all.units(stages), sample{seconds: 300, durations: d}
}

func TestRulesNameWhatExists(t *testing.T) {
	units, _ := moduleSample(t)
	for _, pattern := range slices.Concat(append(slices.Collect(maps.Values(concerns)), always)...) {
		if !slices.ContainsFunc(units, func(u unit) bool { return u.matches([]string{pattern}) }) {
			t.Errorf("no test matches %q", pattern)
		}
	}
	for _, path := range strings.Fields(strings.Join(slices.Collect(maps.Keys(concerns)), " ")) {
		if _, err := os.Stat("../../" + path); err != nil {
			t.Error(err)
		}
	}
}

func TestEveryTestHasItsTurn(t *testing.T) {
	units, s := moduleSample(t)
	waiting := slices.Clone(units)
	for ; len(waiting) > 0 && s.seed < 5000; s.seed++ {
		chosen, seconds, optional := s.choose(units), 0, 0
		for u, why := range chosen {
			if why != required {
				seconds, optional = seconds+s.durations.of(u), optional+1
			}
		}
		if scripts := (unit{label: "test/scripts", dir: "test/scripts", test: "TestScripts"}); chosen[scripts] != required || seconds > s.seconds && optional > 1 {
			t.Fatalf("seed %d:\n%s", s.seed, s.describe(units, chosen))
		}
		waiting = slices.DeleteFunc(waiting, func(u unit) bool { return chosen[u] != leftOut })
	}
	if len(waiting) > 0 {
		t.Errorf("never chosen: %v", waiting)
	}
}

func TestChangesChooseTests(t *testing.T) {
	units, s := []unit{}, sample{seed: 1, seconds: 200, changed: []string{"fabric/wire/pod.c", "cli/web/page.go"}}
	for dir := range strings.FieldsSeq("test/fabric cli/web a b c d e f g h i j k l") {
		units = append(units, unit{label: dir, dir: dir, test: "TestX"})
	}
	for ; s.seed < 20; s.seed++ {
		chosen := s.choose(units)
		text := s.describe(units, chosen)
		if chosen[units[0]] == leftOut || chosen[units[1]] == leftOut || !strings.Contains(text, "left out: 8 tests") || strings.Count(text, "TestX") != len(units) {
			t.Errorf("seed %d:\n%s", s.seed, text)
		}
		if !maps.Equal(chosen, s.choose(units)) {
			t.Errorf("seed %d cannot be replayed", s.seed)
		}
	}
}

func TestDurationsAreRecorded(t *testing.T) {
	path := filepath.Join(t.TempDir(), "durations")
	if err := os.WriteFile(path, []byte("7 p TestA\n8 p TestB\n9 p TestGone\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := (inventory{"p": {site: {"TestA", "TestB"}}}).record(path, durations{"p TestB": 120}); err != nil {
		t.Fatal(err)
	}
	if got, err := readDurations(path); !maps.Equal(got, durations{"p TestA": 7, "p TestB": 120}) {
		t.Errorf("got %v, %v", got, err)
	}
}

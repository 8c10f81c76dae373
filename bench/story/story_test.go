package story

import (
	"encoding/json"
	"math"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"testing"
	"time"
)

// example is a story in which the program takes 100 units, of so many seconds.
func example(unit float64) Story {
	run := func(begin, going, leaving, end float64, killed bool) Run {
		return Run{Begin: begin * unit, Going: going * unit, Leaving: leaving * unit, End: end * unit, Killed: killed}
	}
	s := Story{
		Title: "cg.B", Ranks: 2, Launcher: "MPICH's mpiexec", Transport: "shared memory", Queue: 4 * unit,
		Events:   []Event{{TimeLimit, 35 * unit}, {Preemption, 51 * unit}, {TimeLimit, 90 * unit}, {PowerOff, 108 * unit}},
		Lampause: Lane{Runs: []Run{run(0, 1, 34, 35, false), run(39, 40, 50, 51, false), run(55, 56, 89, 90, false), run(94, 95, 125, 125, false)}},
		Requeue: Lane{Runs: []Run{
			run(0, 0, 35, 35, true), run(39, 39, 51, 51, true), run(55, 55, 90, 90, true), run(94, 94, 108, 108, true), run(112, 112, 212, 212, false),
		}},
		Price:  Price{Interval: 10 * unit, Plain: []float64{100, 200, 100}, Protected: []float64{103, 204, 150}, Memory: 146e6, Disk: 339e6},
		Result: Result{Equal: true, Bytes: 3_900_000},
	}
	s.Lampause.Runs[3].Pause = &Pause{Back: 105 * unit, Off: 108 * unit, On: 109 * unit}
	s.Lampause.Checkpoints = []float64{11 * unit, 21 * unit, 105 * unit}
	return s
}

func TestSchedule(t *testing.T) {
	for length, interval := range map[time.Duration]time.Duration{
		2 * time.Second: time.Second, 56 * time.Second: 5 * time.Second, 240 * time.Hour: 24 * time.Hour,
	} {
		p := schedule(length)
		var kinds []Kind
		var sum time.Duration
		for _, b := range p.blows {
			kinds, sum = append(kinds, b.kind), sum+b.after
		}
		if !slices.Equal(kinds, []Kind{TimeLimit, Preemption, TimeLimit, PowerOff}) {
			t.Fatalf("%v: events %v", length, kinds)
		}
		limit, last := p.blows[0].after, length-sum+p.blows[3].after
		if p.blows[2].after != limit || p.blows[1].after >= limit || last >= limit || sum >= length || p.queue <= 0 {
			t.Errorf("%v: no batch system with one limit would do %+v", length, p)
		}
		if got := defaultInterval(length); got != interval {
			t.Errorf("%v: a checkpoint every %v, want %v", length, got, interval)
		}
	}
}

func TestLanes(t *testing.T) {
	for name, c := range map[string]struct {
		runs   []Run
		want   []span
		lost   float64
		lifted bool
	}{
		"none":        {},
		"undisturbed": {runs: []Run{{Leaving: 9, End: 9}}, want: []span{{kept, 0, 9}}},
		"killed": {
			runs: []Run{{Leaving: 3, End: 3, Killed: true}, {Begin: 4, Going: 4, Leaving: 13, End: 13}},
			want: []span{{lost, 0, 3}, {queued, 3, 4}, {kept, 4, 13}}, lost: 3, lifted: true,
		},
		"vacated": {
			runs: []Run{{Going: 1, Leaving: 5, End: 6}, {Begin: 7, Going: 8, Leaving: 12, End: 12}},
			want: []span{{still, 0, 1}, {kept, 1, 5}, {still, 5, 6}, {queued, 6, 7}, {still, 7, 8}, {kept, 8, 12}},
		},
		"paused": {
			runs: []Run{{Leaving: 9, End: 9, Pause: &Pause{Back: 2, Off: 4, On: 5}}},
			want: []span{{kept, 0, 2}, {lost, 2, 4}, {still, 4, 5}, {kept, 5, 9}}, lost: 2,
		},
		"paused before a checkpoint of this run": {
			runs: []Run{{Going: 1, Leaving: 9, End: 9, Pause: &Pause{Back: 1, Off: 4, On: 5}}},
			want: []span{{still, 0, 1}, {lost, 1, 4}, {still, 4, 5}, {kept, 5, 9}}, lost: 3,
		},
	} {
		l := Lane{Runs: c.runs}
		if got := l.spans(); !slices.Equal(got, c.want) || l.Lost() != c.lost || l.lifted() != c.lifted {
			t.Errorf("%s: %v, %v lost, lifted: %v", name, got, l.Lost(), l.lifted())
		}
	}
}

func TestPriceIsTheMedianOfPairs(t *testing.T) {
	if got := example(1).Price.Percent(); math.Abs(got-3) > 1e-9 {
		t.Errorf("%v %%, want 3", got)
	}
}

func write(t *testing.T, text string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

func TestCompare(t *testing.T) {
	for pair, want := range map[[2]string]Result{
		{"abc", "abc"}:    {Equal: true, Bytes: 3},
		{"abc", "abd"}:    {Bytes: 2},
		{"ab", "abc"}:     {Bytes: 2},
		{"ab\x00", "ab"}:  {Bytes: 2},
		{"", "something"}: {},
	} {
		if got, err := compare(write(t, pair[0]), write(t, pair[1])); err != nil || got != want {
			t.Errorf("%q: %+v, %v", pair, got, err)
		}
	}
	if got, err := compare(t.TempDir(), t.TempDir()); err == nil {
		t.Errorf("what cannot be read: %+v", got)
	}
}

func TestLoad(t *testing.T) {
	text, err := json.Marshal(example(1))
	if err != nil {
		t.Fatal(err)
	}
	if got, err := Load(write(t, string(text))); err != nil || !reflect.DeepEqual(got, example(1)) {
		t.Errorf("%+v, %v", got, err)
	}
	for _, bad := range []string{"", "{}", "[1]", `{"lampause":{"runs":[{"end_s":1}]}}`} {
		if _, err := Load(write(t, bad)); err == nil {
			t.Errorf("%q is taken for a story", bad)
		}
	}
}

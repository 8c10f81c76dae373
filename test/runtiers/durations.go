package main

import (
	"cmp"
	"fmt"
	"maps"
	"os"
	"slices"
	"strconv"
	"strings"
)

const (
	durationsFile   = ".ci/durations"
	durationsHeader = "# Seconds that tests take in a sample, on 2 cores. LAM_TEST_RECORD=1 renews those that run: docs/testing.md.\n"

	unknownSeconds = 30 // what a test counts until it has an entry
	raceSlowdown   = 2
)

// durations are seconds, by "DIR TEST". A second run, by another user or with the race detector, goes by the first.
type durations map[string]int

func (d durations) of(u unit) int {
	seconds := cmp.Or(d[u.dir+" "+u.test], unknownSeconds)
	if u.race {
		return raceSlowdown * seconds
	}
	return seconds
}

func readDurations(path string) (durations, error) {
	text, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	d := durations{}
	for line := range strings.Lines(string(text)) {
		if line = strings.TrimSpace(line); line == "" || line[0] == '#' {
			continue
		}
		number, test, _ := strings.Cut(line, " ")
		if d[test], err = strconv.Atoi(number); err != nil || d[test] < 1 {
			return nil, fmt.Errorf("%s: want SECONDS DIR TEST, not %q", path, line)
		}
	}
	return d, nil
}

// record enters measured times into the file, and drops the tests that no longer exist.
func (all inventory) record(path string, measured durations) error {
	d, err := readDurations(path)
	if err != nil {
		return err
	}
	maps.Copy(d, measured)
	text := []byte(durationsHeader)
	for _, key := range slices.Sorted(maps.Keys(d)) {
		dir, test, _ := strings.Cut(key, " ")
		if of := all[dir]; test == quickTests && of[quick] != nil || slices.Contains(slices.Concat(of[engine], of[cluster], of[site]), test) {
			text = fmt.Appendf(text, "%3d %s\n", d[key], key)
		}
	}
	return os.WriteFile(path, text, 0o644)
}

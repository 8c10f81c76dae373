package tier

import (
	"fmt"
	"hash/crc32"
	"os"
	"strconv"
	"strings"
	"testing"
)

// SeedEnv is the variable with the number that chooses a sample.
const SeedEnv = "LAM_TEST_SEED"

// LeftOut is the attribute by which a test names a case that is not in the sample.
const LeftOut = "left-out"

// Seed returns the value of SeedEnv; 0 without one.
func Seed() (uint64, error) {
	seed, err := strconv.ParseUint("0"+os.Getenv(SeedEnv), 10, 32)
	if err != nil {
		return 0, fmt.Errorf("%s=%s: want a number below 2^32, as a sampled run prints it", SeedEnv, os.Getenv(SeedEnv))
	}
	return seed, nil
}

// Sample returns all cases or, in a sampled run, n of them in their order, and reports the others by name.
// Successive seeds take successive cases.
func Sample[T any](t testing.TB, n int, all []T, name func(T) string) (chosen []T) {
	t.Helper()
	if !Sampled() || n >= len(all) {
		return all
	}
	seed, err := Seed()
	if err != nil {
		t.Fatal(err)
	}
	first := int((seed*uint64(n) + uint64(crc32.ChecksumIEEE([]byte(t.Name())))) % uint64(len(all)))
	for i, c := range all {
		if (i-first+len(all))%len(all) < n {
			chosen = append(chosen, c)
		} else if words := strings.Fields(name(c)); len(words) > 0 {
			t.Attr(LeftOut, fmt.Sprintf("%.40s", strings.Join(words, " ")))
		}
	}
	return chosen
}

// Names is Sample for cases that are their own names.
func Names[T ~string](t testing.TB, n int, all ...T) []T {
	t.Helper()
	return Sample(t, n, all, func(name T) string { return string(name) })
}

// Turn reports whether a slow part of a test runs: always, but in a sample only with every third seed.
func Turn(t testing.TB, part string) bool {
	t.Helper()
	return Names(t, 1, part, "", "")[0] == part
}

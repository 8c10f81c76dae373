// Package tier says which tier of `./run test` a test belongs to.
//
// A test names its tier by calling Engine, Cluster, Site or Final as the first statement of its Test
// function. A test that names none is in the quick tier: it takes a few seconds at most, and needs only
// gcc and MPI. Command runtiers reads these calls from the source, so each test is in exactly one tier.
// Plain `go test` runs them all.
package tier

import (
	"os"
	"testing"
)

// Env is the variable in which runtiers names the tier that it runs.
const Env = "LAM_TEST_TIER"

// Engine marks a test of checkpoints, images or file journals on one machine that is slow, or needs
// other programs than gcc. Started by root, it runs again as an ordinary user.
func Engine(t *testing.T) { t.Helper(); check(t, "engine") }

// Cluster marks a slow test of daemons, real or simulated.
func Cluster(t *testing.T) { t.Helper(); check(t, "cluster") }

// Site marks a test that needs the software of a site: Slurm, sshd, applications, a browser.
func Site(t *testing.T) { t.Helper(); check(t, "site") }

// Guests marks a test that boots other kernels in qemu. Only `./run test guests` runs it.
func Guests(t *testing.T) {
	t.Helper()
	if os.Getenv(Env) != "guests" {
		t.Skip("needs ./run test guests")
	}
}

// Final marks a test of the quick tier that runs after all others.
func Final(t *testing.T) { t.Helper(); check(t, "final") }

// Sampled reports whether large matrices are cut to a sample, as in CI: LAM_TEST_SAMPLE=1.
func Sampled() bool { return os.Getenv("LAM_TEST_SAMPLE") == "1" }

// Pick returns sample in a sampled run, and full otherwise. It is for sizes and counts; cases take turns by Sample.
func Pick[T any](full, sample T) T {
	if Sampled() {
		return sample
	}
	return full
}

// check fails a test whose mark stands where runtiers does not look for it.
func check(t *testing.T, name string) {
	t.Helper()
	if running := os.Getenv(Env); running != "" && running != name {
		t.Fatalf("a test of tier %s runs in tier %s: make its mark the first statement of the Test function", name, running)
	}
}

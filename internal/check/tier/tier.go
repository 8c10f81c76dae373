// Package tier says which tier of `./run test` a test belongs to.
//
// A test names its tier by calling Engine, Cluster, Site or Final in the body of its Test function.
// A test that names none is in the quick tier: it takes a few seconds at most, and needs only gcc and
// MPI. The runner reads these calls from the source, so each test runs in exactly one tier. Plain
// `go test` runs all tiers, and with -short only the quick one.
package tier

import "testing"

// Engine marks a slow test of checkpoints, images or file journals on one machine.
func Engine(t *testing.T) { t.Helper(); notQuick(t, "engine") }

// Cluster marks a slow test of daemons, real or simulated.
func Cluster(t *testing.T) { t.Helper(); notQuick(t, "cluster") }

// Site marks a test that needs the software of a site: Slurm, sshd, applications, a browser.
func Site(t *testing.T) { t.Helper(); notQuick(t, "site") }

// Final marks a test of the quick tier that runs after all others.
func Final(*testing.T) {}

func notQuick(t *testing.T, name string) {
	t.Helper()
	if testing.Short() {
		t.Skipf("in the %s tier; not with -short", name)
	}
}

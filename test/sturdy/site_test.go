package sturdy

import (
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/lampause/lampause/test/progtest"
	"github.com/lampause/lampause/test/slurmtest"
)

// limit is how long a job may take to go on, or to end, when no fault is left.
const limit = 2 * time.Minute

// startSite boots a site with lam, and with examples/pairs.c for both MPIs. Its users have the MPIs' own launchers.
func startSite(t *testing.T, nodes int, settings ...string) *slurmtest.Cluster {
	t.Helper()
	progtest.NeedMPI(t)
	if _, err := exec.LookPath("mpicc.openmpi"); err != nil {
		t.Skip("Open MPI is not installed: apt-get install libopenmpi-dev openmpi-bin")
	}
	c := slurmtest.StartSite(t, nodes, append([]string{"KillWait=10", "MinJobAge=3600"}, settings...)...)
	if err := progtest.Programs(t.Context(), "../..", c.Dir); err != nil {
		t.Fatal(err)
	}
	for _, mpi := range []string{"mpich", "openmpi"} {
		if said, err := exec.CommandContext(t.Context(), "mpicc."+mpi, "-O1", "-o", c.Dir+"/pairs."+mpi, "../../examples/pairs.c").CombinedOutput(); err != nil {
			t.Fatalf("%v\n%s", err, said)
		}
	}
	return c
}

// run returns the output of a command on the login node, which must succeed.
func run(t *testing.T, c *slurmtest.Cluster, name string, args ...string) string {
	t.Helper()
	var said strings.Builder
	cmd := c.Command(name, args...)
	cmd.Stderr = &said
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%s %v: %v\n%s%s", name, args, err, out, said.String())
	}
	return string(out)
}

// read returns "" for a file that a job has not made yet.
func read(c *slurmtest.Cluster, name string) string {
	text, _ := os.ReadFile(filepath.Join(c.Dir, name))
	return string(text)
}

func tail(text string) string { return text[max(0, len(text)-2500):] }

func ended(job map[string]string) bool {
	return !slices.Contains([]string{"PENDING", "RUNNING", "COMPLETING"}, job["JobState"])
}

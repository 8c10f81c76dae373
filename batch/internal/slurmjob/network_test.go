package slurmjob_test

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/lampause/lampause/test/progtest"
	"github.com/lampause/lampause/test/slurmtest"
)

// stepsScript prints the results of four MPI steps.
const stepsScript = `#!/bin/bash
#SBATCH --nodes=2 --ntasks-per-node=1
set -e
for step in 1 2 3 4; do
	[ $step != 3 ] || pause half
	mpiexec.mpich ./pairs -n 3 -m 100000 | grep -v '^#'
done
`

// passesFirewall: a stored job resumes behind a firewall that is new, and another runs behind it from its start.
func passesFirewall(t *testing.T, c *slurmtest.Cluster) {
	progtest.NeedMPI(t)
	must(t, progtest.BuildMPI(t.Context(), ".", filepath.Join(c.Dir, "pairs"), "../../../examples/pairs.c"))
	id := c.SubmitBy([]string{"lam", "sbatch"}, stepsScript, "--output=out")
	c.AwaitFile("at.half", limit)
	defer c.Firewall(c.Nodes[1])()
	c.Control("requeue", id)
	c.Until(id, limit, "resumed", func(map[string]string) bool { return strings.Contains(read(t, c, "out"), "from checkpoint") })
	write(t, c, "go.half", "")
	c.Await(id, limit, "COMPLETED")
	c.Await(c.Submit(stepsScript, "--nodes=1", "--ntasks-per-node=2", "--output=plain"), limit, "COMPLETED") // over TCP, MPI_Finalize may hang
	want := read(t, c, "plain")
	if said := wantOutput(t, c, "out", want); !strings.Contains(said, "from checkpoint") {
		t.Errorf("no restart:\n%s", said)
	}
	c.Await(c.SubmitBy([]string{"lam", "sbatch"}, stepsScript, "--output=behind"), limit, "COMPLETED")
	wantOutput(t, c, "behind", want)
}

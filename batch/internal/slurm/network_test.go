package slurm_test

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/lampause/lampause/test/progtest"
	"github.com/lampause/lampause/test/slurmtest"
)

// stepsScript prints the results of four MPI steps, and whether their messages had a TAP device to pass.
const stepsScript = `#!/bin/bash
#SBATCH --nodes=2 --ntasks-per-node=1
set -e
for step in 1 2 3 4; do
	[ $step != 3 ] || pause half
	mpiexec.mpich ./pairs -n 3 -m 100000 | grep -v '^#'
done
compgen -G '/sys/class/net/*/tun_flags' >/dev/null && echo relayed || echo direct
`

// choosesNetwork: without an option, no step uses the switch. A firewall gives the switch to a new job, and keeps a
// stored one from resuming until it is gone.
func choosesNetwork(t *testing.T, c *slurmtest.Cluster) {
	progtest.NeedMPI(t)
	must(t, progtest.BuildMPI(t.Context(), ".", filepath.Join(c.Dir, "pairs"), "../../../examples/pairs.c"))
	id := c.SubmitBy([]string{"lam", "sbatch"}, stepsScript, "--output=out")
	c.AwaitFile("at.half", limit)
	remove := c.Firewall(c.Nodes[1])
	defer remove()
	c.Control("requeue", id)
	c.Until(id, limit, "refused", func(map[string]string) bool { return strings.Contains(read(t, c, "out"), "keeps its checkpoint") })
	remove()
	write(t, c, "go.half", "")
	c.Await(id, limit, "COMPLETED")
	c.Await(c.Submit(stepsScript, "--nodes=1", "--ntasks-per-node=2", "--output=plain"), limit, "COMPLETED") // over TCP, MPI_Finalize may hang
	want := read(t, c, "plain")
	if said := wantOutput(t, c, "out", want); !strings.Contains(said, "from checkpoint") {
		t.Errorf("no restart:\n%s", said)
	}

	defer c.Firewall(c.Nodes[1])()
	c.Await(c.SubmitBy([]string{"lam", "sbatch"}, stepsScript, "--output=behind"), limit, "COMPLETED")
	if said := wantOutput(t, c, "behind", strings.Replace(want, "direct", "relayed", 1)); strings.Count(said, "slower switch (--lam-network tap)") != 1 {
		t.Errorf("want one line on the switch:\n%s", said)
	}
}

package carry_test

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/lampause/lampause/test/formattest"
	"github.com/lampause/lampause/test/progtest"
	"github.com/lampause/lampause/test/slurmtest"
	"github.com/lampause/lampause/test/software"
)

// shortRuns begins a script whose runs reach their time limit after 10, 20, ... seconds, until the
// program has made the file reached. The next run makes the file open, and has all its time.
const shortRuns = `#!/bin/bash
#SBATCH --time=20
if [ -e reached ]; then touch open; else export LAM_BATCH_MARGIN=$((1190 - 10 * SLURM_RESTART_COUNT))s; fi
mkdir -p work; cd work
`

// onLogin runs shell commands as the user, outside of any job, and returns their standard output.
func onLogin(t *testing.T, c *slurmtest.Cluster, script string) string {
	t.Helper()
	var stderr strings.Builder
	cmd := c.Command("bash", "-ec", script)
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%s: %v\n%s%s", script, err, out, &stderr)
	}
	return string(out)
}

// resumed waits for the end of a job, which must have continued from a checkpoint.
func resumed(t *testing.T, c *slurmtest.Cluster, id string) {
	t.Helper()
	said := says(t, c, id, "COMPLETED", "FAILED")
	if job := c.Job(id); job["JobState"] != "COMPLETED" || !strings.Contains(said, "goes on from checkpoint") {
		t.Fatalf("%s after %s requeues:\n%s", job["JobState"], job["Restarts"], said)
	}
}

// acrossLimit runs an MPI program in the directory work, with two ranks on each node. A time limit
// falls into the middle of its computation.
func acrossLimit(t *testing.T, c *slurmtest.Cluster, variables, command string) {
	t.Helper()
	brake := filepath.Join(c.Dir, "brake.so")
	if out, err := exec.CommandContext(t.Context(), "gcc", "-shared", "-fPIC", "-o", brake, "testdata/brake.c").CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	resumed(t, c, c.Submit(shortRuns+variables+" LD_PRELOAD="+brake+" lam srun "+command+" >../stdout\n",
		slurmtest.On(c.Nodes), fmt.Sprint("--nodes=", len(c.Nodes)), "--ntasks-per-node=2", "--cpus-per-task=1", "--output=out"))
}

func mpich5CrossesLimit(t *testing.T, c *slurmtest.Cluster) {
	mpi := software.MPICH5(t)
	mpi.Build(t, filepath.Join(c.Dir, "turn5"), "testdata/turn.c")
	const command = "../turn5 60 0 sums"
	acrossLimit(t, c, "BRAKE_AT=20 PATH=$HOME:"+mpi.Bin+":$PATH", command)
	wantOutput(t, filepath.Join(c.Dir, "stdout"), onLogin(t, c, fmt.Sprintf("mkdir plain; cd plain; %s -n %d %s", mpi.Launcher(), 2*len(c.Nodes), command)))
	if want, got := progtest.Tree(t, c.Dir+"/plain"), progtest.Tree(t, c.Dir+"/work"); want != got {
		t.Errorf("files differ: %s", progtest.Difference(want, got))
	}
}

// water makes water.tpr: 150 steps of a box of water.
const water = `printf '%s\n' '#include "oplsaa.ff/forcefield.itp"' '#include "oplsaa.ff/spce.itp"' '[system]' water '[molecules]' >topol.top
printf '%s\n' nsteps=150 coulombtype=reaction-field rcoulomb=0.7 rvdw=0.7 gen-vel=yes gen-seed=1 nstcalcenergy=1 nstenergy=5 nstxout=10 >grompp.mdp
gmx solvate -cs spc216.gro -box 3 3 3 -o conf.gro -p topol.top
gmx grompp -o water.tpr`

func gromacsCrossesLimit(t *testing.T, c *slurmtest.Cluster) {
	if _, err := exec.LookPath("gmx_mpi"); err != nil {
		t.Skip("GROMACS is not installed: apt-get install gromacs")
	}
	onLogin(t, c, water)
	// Sums are made in the same order on one node and on two. Nodes share the machine's cores.
	const variables = "GMX_NO_NODECOMM=1 OMPI_MCA_mpi_yield_when_idle=1"
	const command = "gmx_mpi mdrun -s ../water.tpr -reprod -ntomp 1 -pin off"
	acrossLimit(t, c, "BRAKE_AT=70 "+variables, command)
	onLogin(t, c, fmt.Sprintf("mkdir plain; cd plain; %s mpirun.openmpi --oversubscribe -n %d %s", variables, 2*len(c.Nodes), command))
	for _, name := range []string{"traj.trr", "ener.edr", "confout.gro"} {
		want, err1 := os.ReadFile(filepath.Join(c.Dir, "plain", name))
		got, err2 := os.ReadFile(filepath.Join(c.Dir, "work", name))
		formattest.Must(t, err1, err2)
		if len(want) == 0 || string(got) != string(want) {
			t.Errorf("%s (%d bytes) differs from the plain launcher's (%d bytes)", name, len(got), len(want))
		}
	}
}

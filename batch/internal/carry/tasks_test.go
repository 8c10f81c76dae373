package carry_test

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/lampause/lampause/test/formattest"
	"github.com/lampause/lampause/test/progtest"
	"github.com/lampause/lampause/test/release"
	"github.com/lampause/lampause/test/slurmtest"
	"github.com/lampause/lampause/test/tier"
)

// TestTasksAndRanks compares lam srun with srun, and launchers in a protected script with those in a plain one.
func TestTasksAndRanks(t *testing.T) {
	tier.Site(t)
	progtest.NeedMPI(t)
	if _, err := exec.LookPath("mpicc.openmpi"); err != nil {
		t.Skip("Open MPI is not installed: apt-get install libopenmpi-dev openmpi-bin")
	}
	c := slurmtest.StartSite(t, tier.Pick(7, 5), "KillWait=60")
	install(t, c.Dir)
	for _, library := range []string{"mpich", "openmpi"} {
		cmd := exec.CommandContext(t.Context(), "mpicc."+library, "-o", filepath.Join(c.Dir, "ranks."+library), "../step/mpi/testdata/ranks.c")
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("%v\n%s", err, out)
		}
	}
	const ofSlurm = `/tmp/spmix_appdir_.*` // its own PMIx plugin may leave that in the plain job
	stories := []slurmtest.Story{
		{Name: "tasks-1", Nodes: 1, Tell: tasksAreAsUnderSrun, Leaves: ofSlurm},
		{Name: "tasks-2", Nodes: 2, Tell: tasksAreAsUnderSrun, Leaves: ofSlurm},
		{Name: "launchers-2", Nodes: 2, Tell: launchersAreAsInPlainScript},
		{Name: "launchers-1", Nodes: 1, Tell: launchersAreAsInPlainScript},
		{Name: "release", Nodes: 1, Tell: resumesTasksOfRelease, Leaves: `/tmp/hydra_hwloc_.*`},
	}
	c.Beside(t, slurmtest.Sample(t, 3, stories...)...)
}

// sameOutput runs commands in two jobs that begin differently, and compares their sorted lines and exit codes.
func sameOutput(t *testing.T, c *slurmtest.Cluster, plain, protected string, commands []string) {
	t.Helper()
	script := "export HWLOC_COMPONENTS=-gl UCX_TLS=posix,tcp,self OMPI_MCA_mpi_yield_when_idle=1 PMIX_MCA_gds=hash\n"
	for i, command := range commands {
		script += fmt.Sprintf("{ %s; } >lines; echo %d: exit $? >>result; sort lines >>result\n", command, i)
	}
	var results []string
	for _, start := range []string{plain, protected} {
		id := c.Submit("#!/bin/bash\n"+start+"\n: >result\n"+script,
			slurmtest.On(c.Nodes), fmt.Sprint("--nodes=", len(c.Nodes)), fmt.Sprint("--ntasks=", len(c.Nodes)+1), "--output=out")
		t.Log(says(t, c, id, "COMPLETED", "FAILED"))
		text, err := os.ReadFile(filepath.Join(c.Dir, "result"))
		formattest.Must(t, err)
		results = append(results, string(text))
	}
	if results[0] != results[1] || !strings.Contains(results[0], "is rank 1 of") {
		t.Errorf("got\n%swant\n%s", results[1], results[0])
	}
}

func tasksAreAsUnderSrun(t *testing.T, c *slurmtest.Cluster) {
	const place = `$SLURM_STEP_ID $SLURM_PROCID $SLURM_LOCALID $SLURM_NODEID $SLURM_NTASKS $SLURM_TASKS_PER_NODE $SLURMD_NODENAME`
	commands := []string{
		`$SRUN -l -m cyclic bash -c 'echo ` + place + ` $(cat); exit $SLURM_PROCID' <<<input`,
		`$SRUN --mpi=pmi2 --cpu-bind=cores bash -c 'echo ` + place + ` $(nproc); exec ranks.mpich'`,
		`$SRUN --mpi=pmix -m cyclic bash -c 'exec ranks.$0' openmpi`,
		`mkdir -p sub; $SRUN -D sub --export=A=1 -o $PWD/part.%s.%t /bin/sh -c 'echo $A $HOME; pwd'; grep . part.*; rm part.*`,
		`printf '0 ranks.mpich\n* env ranks.mpich\n' >programs; $SRUN --mpi=pmi2 --multi-prog programs`,
		`$SRUN --mpi=pmix -N1 -n1 ranks.openmpi`,
	}
	sameOutput(t, c, "SRUN=srun", "SRUN='lam srun'", slices.Concat(commands[:2], tier.Names(t, 1, commands[2:]...)))
}

func launchersAreAsInPlainScript(t *testing.T, c *slurmtest.Cluster) {
	const wrapper = ` bash -c 'echo $LATE $(ulimit -n) $(hostname); SLURM_PROCID=- exec $0' `
	commands := []string{
		"export LATE=set; ulimit -Sn 999; $OPEN" + wrapper + "ranks.openmpi",
		"$HYDRA" + wrapper + "ranks.mpich",
		"$SRUN --mpi=pmi2 ranks.mpich",
	}
	sameOutput(t, c, "OPEN=mpirun.openmpi HYDRA=mpiexec.hydra SRUN=srun",
		"eval \"$(lam protect)\"\nOPEN='mpirun --spares 1' HYDRA=mpirun SRUN='lam srun --lam-quiet'", commands)
}

// resumesTasksOfRelease: a release has run two tasks to their end, and stored an MPI program.
func resumesTasksOfRelease(t *testing.T, c *slurmtest.Cluster) {
	old, err := os.ReadFile(filepath.Join(release.Second.Programs(t), "lam"))
	formattest.Must(t, err, os.WriteFile(filepath.Join(c.Dir, "lam"), old, 0o755))
	id := c.Submit("#!/bin/bash\n! grep -qs waiting ranks || touch reached\n"+shortRuns+`lam=../lam; [ ! -e ../open ] || lam=$PWD/../../lam
$lam srun mktemp task.XXXXXX >/dev/null
$lam srun ranks.mpich await ../open >../ranks
`, "--output=out", "--nodes=1", "--ntasks=2", "--time=20")
	state, said := "COMPLETED", says(t, c, id, "COMPLETED", "FAILED")
	if release.Second.MayLackPages() {
		state = "FAILED"
	}
	if got := c.Job(id)["JobState"]; got != state || !strings.Contains(said, "goes on from checkpoint") || strings.Contains(said, release.LackOfPages) != (state == "FAILED") {
		t.Fatalf("%s, want %s:\n%s", got, state, said)
	}
	cmd := exec.CommandContext(t.Context(), "sh", "-c", `ls */task.* | wc -l; grep -o " is.*" ranks | sort`)
	cmd.Dir = c.Dir
	if got, err := cmd.Output(); err != nil || string(got) != "2\n is rank 0 of 2, 2 here, sum 1\n is rank 1 of 2, 2 here, sum 1\n" {
		t.Errorf("%v:\n%s", err, got)
	}
}

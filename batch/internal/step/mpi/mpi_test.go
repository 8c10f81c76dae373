package mpi_test

import (
	"context"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/lampause/lampause/test/progtest"
	"github.com/lampause/lampause/test/software"
	"github.com/lampause/lampause/test/tier"
)

const (
	one        = "task 0 is rank 0 of 1, 1 here, sum 0\n"
	two        = "task 0 is rank 0 of 2, 2 here, sum 1\ntask 1 is rank 1 of 2, 2 here, sum 1\n"
	singletons = one + "task 1 is rank 0 of 1, 1 here, sum 0\n"
	// hidden starts a program that no inspection finds.
	hidden = `sh -c 'exec ./ranks.$0' `
)

// pmi2Client sends what Slurm's libpmi2 does.
const pmi2Client = `ask() { printf '%-6d%s' ${#1} "$1" >&$PMI_FD; read -rN6 -u$PMI_FD n; read -rN$((n)) -u$PMI_FD reply; }
echo cmd=init pmi_version=2 pmi_subversion=0 >&$PMI_FD; read -ru$PMI_FD
ask "cmd=fullinit;pmirank=$PMI_RANK;"; ask "cmd=kvs-put;key=k$PMI_RANK;value=a;; b=$PMI_RANK;"; ask "cmd=kvs-fence;"
ask "cmd=kvs-get;key=k$((1 - PMI_RANK));"; echo "$PMI_RANK ${reply#*found=}"; ask "cmd=finalize;"`

const crayProgram = `gcc -shared -xc /dev/null -o libmpi_gnu_123.so.12
echo 'int main() {}' | gcc -xc - -o cray -Wl,--no-as-needed,./libmpi_gnu_123.so.12`

type start struct {
	name, command, output string
	code                  int
}

// TestStart runs MPI programs under the stand-in. With a named plugin, the exit codes are those of Slurm 22.05.
func TestStart(t *testing.T) {
	tier.Engine(t)
	progtest.NeedMPI(t)
	if _, err := exec.LookPath("mpicc.openmpi"); err != nil {
		t.Skip("Open MPI is not installed: apt-get install libopenmpi-dev openmpi-bin")
	}
	dir := t.TempDir()
	if err := progtest.Programs(t.Context(), "../../../..", dir); err != nil {
		t.Fatal(err)
	}
	for _, library := range []string{"mpich", "openmpi"} {
		if out, err := exec.CommandContext(t.Context(), "mpicc."+library, "-o", dir+"/ranks."+library, "testdata/ranks.c").CombinedOutput(); err != nil {
			t.Fatalf("%v\n%s", err, out)
		}
	}
	starts := []start{
		{"one rank of MPICH", "$SRUN -n1 ./ranks.mpich", one, 0},
		{"one rank of Open MPI", "$SRUN -n1 env ./ranks.openmpi", one, 0},
		{"hidden MPICH", "$SRUN " + hidden + "mpich", two, 0},
		{"hidden Open MPI", "$SRUN " + hidden + "openmpi", two, 0},
		{"no plugin", "$SRUN --mpi=none ./ranks.mpich", singletons, 0},
		{"farm at a site without a plugin", "LAM_STEP_SITE=MpiDefault=none $SRUN env ./ranks.mpich", singletons, 0},
		{"unknown plugin", "$SRUN --mpi=pmi3 echo", "", 1},
		{"Cray MPICH", crayProgram + "; $SRUN ./cray 2>&1 | grep -o 'Cray MPICH'", "Cray MPICH\n", 0},
		{"no MPI installed", "PATH= $SRUN /bin/sh -c 'echo $PMI_RANK'", "0\n1\n", 0},
		{"failure without MPI", "$SRUN sh -c 'echo $PMIX_RANK; exit $((3 * SLURM_PROCID))'", "0\n1\n", 3},
		{"abort under pmi2", "$SRUN --mpi=pmi2 ./ranks.mpich abort 7", "", 137},
		{"abort under pmix", "$SRUN --mpi=pmix ./ranks.openmpi abort 7", "", 7},
		{"rank fails", "$SRUN ./ranks.mpich exit 3", "", 3},
		{"PMI-2", `$SRUN --mpi=pmi2 bash -c "$CLIENT"`, "0 TRUE;value=a;; b=1;\n1 TRUE;value=a;; b=0;\n", 0},
	}
	if tier.Turn(t, "libraries of conda-forge") {
		intel := software.IntelMPI(t)
		for name, library := range map[string]software.MPI{"mpich5": software.MPICH5(t), "openmpi5": software.OpenMPI5(t), "intel": intel} {
			library.Build(t, dir+"/ranks."+name, "testdata/ranks.c")
			starts = append(starts, start{name, strings.Join(library.Env, " ") + " PATH=" + library.Bin + ":$PATH $SRUN " + hidden + name, two, 0})
		}
		starts = append(starts,
			start{"rank fails under pmix", "$SRUN --mpi=pmix ./ranks.openmpi exit 3", "", 137},
			start{"MPICH needs no launcher", "PATH= $SRUN /bin/" + hidden + "mpich5", two, 0},
			start{"no singletons for lack of a launcher", "! PATH= $SRUN /bin/" + hidden + "openmpi5", "", 0})
	}
	for _, s := range starts {
		t.Run(s.name, func(t *testing.T) { s.check(t, dir) })
	}
}

func (s start) check(t *testing.T, dir string) {
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	defer cancel()
	var stderr strings.Builder
	cmd := exec.CommandContext(ctx, "bash", "-c", s.command)
	cmd.Dir, cmd.Stderr, cmd.WaitDelay = dir, &stderr, time.Minute
	cmd.Env = append(os.Environ(), "SRUN=./lam step", "CLIENT="+pmi2Client, "LAM_STEP_DIR="+dir, "HWLOC_COMPONENTS=-gl",
		"TMPDIR="+dir, "OMPI_MCA_btl_vader_backing_directory="+dir, "OMPI_MCA_mpi_yield_when_idle=1",
		"SLURM_JOB_ID=1", "SLURM_JOBID=1", "SLURM_NODELIST=n1", "SLURM_JOB_CPUS_PER_NODE=2", "SLURM_NTASKS=2")
	out, err := cmd.Output()
	if got := strings.Join(slices.Sorted(strings.Lines(string(out))), ""); got != s.output || cmd.ProcessState.ExitCode() != s.code {
		t.Errorf("%v:\n%swant %d:\n%s\n%s", err, got, s.code, s.output, &stderr)
	}
}

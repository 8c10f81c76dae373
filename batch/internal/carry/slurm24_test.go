package carry_test

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/lampause/lampause/test/progtest"
	"github.com/lampause/lampause/test/sitetest"
	"github.com/lampause/lampause/test/slurmtest"
	"github.com/lampause/lampause/test/tier"
)

// TestSlurm24 runs applications, and scripts with common options of sbatch, under Slurm 24.11.
func TestSlurm24(t *testing.T) {
	tier.Site(t)
	progtest.NeedMPI(t)
	c := slurmtest.Slurm24.StartSite(t, 9, "KillWait=60")
	install(t, c.Dir)
	stories := []slurmtest.Story{
		{Name: "mpich5", Nodes: 2, Tell: mpich5CrossesLimit},
		{Name: "all-cores", Nodes: 2, Tell: getsAllCores},
		{Name: "export-none", Nodes: 1, Tell: exportsNothing},
		{Name: "free-text", Nodes: 1, Tell: hasFreeText},
		{Name: "surroundings", Nodes: 1, Tell: changesSurroundings},
		{Name: "gromacs", Nodes: 2, Tell: gromacsCrossesLimit},
		{Name: "doctor", Nodes: 1, Tell: consultsDoctor},
		{Name: "script-preflight", Nodes: 1, Tell: scriptFailsPreflight},
		// On one node, an MPI that the last checkpoint ends cannot remove its files.
		{Name: "gromacs-one-node", Nodes: 1, Tell: gromacsCrossesLimit, Leaves: `/dev/shm/vader_segment.*`},
		{Name: "mpich5-one-node", Nodes: 1, Tell: mpich5CrossesLimit, Leaves: `/dev/shm/mpich_shm_.*|/tmp/hydra_hwloc_.*`},
	}
	c.Beside(t, slurmtest.Sample(t, 4, stories...)...)
}

// getsAllCores: the ranks of a node have as many CPUs as under srun, whatever sbatch says about one task.
func getsAllCores(t *testing.T, c *slurmtest.Cluster) {
	id := c.Submit(`#!/bin/bash -e
#SBATCH --nodes=2 --ntasks-per-node=2 --cpus-per-task=1 --threads-per-core=1
srun --cpu-bind=none nproc >want
SLURM_EXACT=1 lam srun mpirun --bind-to none nproc >got
lam srun -N1 mpiexec.hydra -n 2 nproc >>got
cat want got
`, "--output=out")
	if said := says(t, c, id, "COMPLETED", "FAILED"); strings.Contains(said, "may never run") || strings.Contains(said, "fewer CPUs") {
		t.Errorf("a false alarm:\n%s", said)
	}
	wantOutput(t, filepath.Join(c.Dir, "out"), strings.Repeat("2\n", 4+4+2))
}

// consultsDoctor: lam doctor passes as a step of a job.
func consultsDoctor(t *testing.T, c *slurmtest.Cluster) {
	id := c.Submit("#!/bin/bash\n#SBATCH --ntasks=2\nsrun -n1 -c2 lam doctor; echo end $? after $SECONDS s\n", "--output=out")
	said := says(t, c, id, "COMPLETED")
	if t.Log(said); !strings.Contains(said, "end 0 ") {
		t.Error("lam doctor has failed")
	}
}

// scriptFailsPreflight: a script that cannot be restored ends at once.
func scriptFailsPreflight(t *testing.T, c *slurmtest.Cluster) {
	id := c.SubmitBy([]string{"lam", "sbatch", "--preflight"}, "#!/bin/sh\n"+unrestorable+"; exec sleep 1000\n", "--output=out")
	if said := says(t, c, id, "COMPLETED", "FAILED"); c.Job(id)["ExitCode"] != "64:0" || !strings.Contains(said, "trial restore failed") {
		t.Errorf("exit code %s:\n%s", c.Job(id)["ExitCode"], said)
	}
}

// awaitOpen are shell commands that end in the run after that of shortRuns in which they began.
const awaitOpen = `: >../reached; until [ -e ../open ]; do /bin/sleep 0.2; done`

// exportsNothing: the program inherits no variables, as under srun, and lam still has the script's settings.
func exportsNothing(t *testing.T, c *slurmtest.Cluster) {
	resumed(t, c, c.Submit(shortRuns+`export MINE=1 PATH=`+onLogin(t, c, "printenv PATH")+`
srun /bin/sh -c 'echo "[$MINE$LAM_BATCH_MARGIN]"'
lam srun sh -c 'echo "[$MINE$LAM_BATCH_MARGIN]"; `+awaitOpen+`'
`, "--output=out", "--export=NONE"))
	wantOutput(t, filepath.Join(c.Dir, "out"), "[]\n[]\n")
}

// hasFreeText: neither what users call their jobs nor their defaults for scontrol keep a job from its next run.
func hasFreeText(t *testing.T, c *slurmtest.Cluster) {
	resumed(t, c, c.Submit(shortRuns+"SLURM_CLUSTERS=lam,other lam srun sh -c 'echo before; "+awaitOpen+"; echo after'\n", "--output=out",
		"--job-name=scan Restarts=3 EndTime=5", "--comment=x PreemptTime=1 StdOut=y"))
	wantOutput(t, filepath.Join(c.Dir, "out"), "before\nafter\n")
}

// changesSurroundings: the next run has another $TMPDIR and, as a neighbour has taken its core, another core.
func changesSurroundings(t *testing.T, c *slurmtest.Cluster) {
	id := c.Submit(shortRuns+`cpus() { grep Cpus_allowed_list /proc/self/status; }; export -f cpus
set -e
[ -e ../first ] || echo "$TMPDIR $(cpus)" >../first
lam srun bash -c 'id -un; echo kept >$TMPDIR/f; `+awaitOpen+`; cat $TMPDIR/f; cpus >last'
srun --version | grep -o 24.11; id -Gn; ls /sys/class/net | grep ^e
read -r tmp first <../first
[ -e "$tmp" ] || echo other directory
[ "$first" = "$(cpus)" ] || echo other core
cpus | diff - last
`, "--output=out")
	c.AwaitFile("first", limit)
	c.Await(id, limit, "PENDING")
	c.Await(c.Submit("#!/bin/sh\nexec sleep infinity\n", "--output=/dev/null"), limit, "RUNNING")
	resumed(t, c, id)
	wantOutput(t, filepath.Join(c.Dir, "out"), strings.Join([]string{
		sitetest.UserName, "kept", "24.11", sitetest.UserName + " " + sitetest.ProjectName, sitetest.Link, "other directory", "other core\n",
	}, "\n"))
}

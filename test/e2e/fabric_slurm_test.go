package e2e

import (
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/lampause/lampause/internal/kernel/arch"
	"github.com/lampause/lampause/test/progtest"
	"github.com/lampause/lampause/test/slurmtest"
	"github.com/lampause/lampause/test/software"
	"github.com/lampause/lampause/test/tier"
)

// Under Slurm, a job on the provider is requeued and then loses a node.
func TestFabricUnderSlurm(t *testing.T) {
	tier.Site(t)
	needFabric(t)
	mpi, c := software.MPICH5(t), slurmtest.StartSite(t, 3, "KillWait=120")
	if err := progtest.Programs(t.Context(), "../..", c.Dir); err != nil {
		t.Fatal(err)
	}
	mpi.Build(t, c.Dir+"/fabric.mpich", mpicheck()...)
	buildWithOpenMPI4(t, c.Dir+"/fabric.openmpi", mpicheck()...)
	// Its DT_RPATH leads to the system's MPICH.
	rpath := "-Wl,--disable-new-dtags,-rpath,/usr/lib/" + arch.Machine + "-linux-gnu"
	if err := progtest.BuildMPI(t.Context(), ".", c.Dir+"/fabric.system", append(mpicheck(), "-O2", rpath)...); err != nil {
		t.Fatal(err)
	}
	want, err := c.Command("env", "-u", "UCX_NET_DEVICES", mpi.Launcher(), "-n", "2", "./fabric.mpich", "1", "sizes", "types", "collectives", "fence", "atomics").Output()
	if err != nil {
		t.Fatalf("without lampause: %v\n%s", err, want)
	}
	const flags = " --lam-fabric=socket --lam-spares=1 "
	stories := []slurmtest.Story{
		{Name: "srun", Nodes: 3, Tell: fabricStory("sbatch", "lam srun"+flags+"-n 2 fabric.mpich", withoutComments(string(want)))},
		{Name: "sbatch", Nodes: 3, Tell: fabricStory("lam sbatch"+flags, "mpirun -n 2 fabric.openmpi", withoutComments(string(want)))},
		{Name: "library", Nodes: 3, Tell: fabricStory("lam sbatch"+flags+"--lam-mpi-library "+mpi.Lib(), "srun -n 2 fabric.system", withoutComments(string(want)))},
		{Name: "verbs", Nodes: 2, Tell: verbsStory},
	}
	c.Beside(t, slurmtest.Sample(t, 1, stories...)...)
}

func fabricStory(submit, line, want string) func(*testing.T, *slurmtest.Cluster) {
	return func(t *testing.T, c *slurmtest.Cluster) {
		read := func(name string) string {
			text, _ := os.ReadFile(c.Dir + "/" + name) // absent until the job starts
			return string(text)
		}
		id := c.SubmitBy(strings.Fields("env "+closingWires+" "+submit), "#!/bin/bash\n"+line+" gate sizes types collectives fence atomics\n",
			"--nodes=3", "--ntasks-per-node=1", "--no-kill", "--open-mode=append", "--output=out", "--error=err")
		c.AwaitText("out", "ranks run", fabricLimit)
		time.Sleep(time.Second) // for closings to come, however fast a round is
		c.Control("requeue", id)
		c.Await(id, fabricLimit, "RUNNING")
		c.AwaitText("err", "from checkpoint", fabricLimit)
		c.AwaitText("out", fmt.Sprintf("# round %d\n", strings.Count(read("out"), "# round")+1), fabricLimit)
		c.PowerOff(c.Nodes[1])
		c.AwaitText("err", "recovered", fabricLimit)
		if err := c.Command("touch", "gate").Run(); err != nil {
			t.Fatal(err)
		}
		c.Await(id, fabricLimit, "COMPLETED")
		if got := withoutComments(read("out")); got != want {
			t.Errorf("output:\n%swant:\n%s", got, want)
		}
		wantClosings(t, read("err"), 2)
	}
}

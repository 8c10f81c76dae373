package e2e

import (
	"errors"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/lampause/lampause/bench"
	"github.com/lampause/lampause/internal/kernel/arch"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/test/progtest"
	"github.com/lampause/lampause/test/slurmtest"
	"github.com/lampause/lampause/test/software"
	"github.com/lampause/lampause/test/tier"
)

// systemLibfabric is version 1.17 on Debian 12. The MPIs of conda-forge bring 2.x.
const systemLibfabric = "/usr/lib/" + arch.Machine + "-linux-gnu/libfabric.so.1"

// bootOnHostNetwork starts two nodes and a spare with the network that users get on real hosts.
func bootOnHostNetwork(t *testing.T, u user) *cluster {
	t.Helper()
	needFabric(t)
	c := prepare(t, u)
	c.bootAgain(2, 1)
	return c
}

// Both MPIs use all of the provider over both versions of libfabric, which close at random, and lose nodes meanwhile.
func TestSiteFabricLibraries(t *testing.T) {
	tier.Site(t)
	type pairing struct {
		fabricMPI
		library func(testing.TB) string // nil: the MPI's own
	}
	mpich := func(name string) fabricMPI {
		return fabricMPI{name: name, install: software.MPICH5, parts: fewerWindows}
	}
	all := []pairing{
		{mpich("MPICH 5"), nil},
		{mpich("MPICH 5 on the system's"), func(testing.TB) string { return systemLibfabric }},
		{fabricMPI{name: "Open MPI 5", install: software.OpenMPI5, options: crowdedOpenMPI, plain: "--allow-run-as-root --mca btl self,sm", parts: fewerWindows}, nil},
		{openMPI4("Open MPI 4", fewerWindows+" -threads"), nil},
		{openMPI4("Open MPI 4 on 2.x", noWindows), func(t testing.TB) string { return software.MPICH5(t).Lib() + "/libfabric.so.1" }},
		{fabricMPI{name: "Intel MPI", install: software.IntelMPI, parts: fewerWindows}, nil},
	}
	asOneUser(t, func(t *testing.T, u user) {
		c := bootOnHostNetwork(t, u)
		for _, l := range tier.Sample(t, 1, all, func(l pairing) string { return l.name }) {
			t.Run(l.name, func(t *testing.T) {
				c := c.in(t)
				if l.library != nil {
					c.env = append(c.env, "LAM_FABRIC_LIBRARY="+l.library(t))
				}
				j := l.start(c, job.FabricOFI)
				for _, pod := range tier.Pick([]int{1, 0}, []int{1}) {
					c.checkpointNow(j.id)
					j.awaitRound()
					c.loseOnly(j.id, pod)
				}
				if sum := j.finish(""); sum.Resent == 0 {
					t.Errorf("no closing hit a message: %+v", sum)
				}
			})
		}
	})
}

// Every byte of long messages is right after incremental checkpoints, a rollback, a move and a restart.
func TestSiteFabricLongMessages(t *testing.T) {
	tier.Site(t)
	asOneUser(t, func(t *testing.T, u user) {
		c := bootOnHostNetwork(t, u)
		dir := c.newStaged().dir
		buildWithOpenMPI4(t, dir+"/received", "testdata/received.c")
		line := fmt.Sprintf("LAM_FABRIC_STATS=1 mpirun --fabric ofi --ckpt-interval 1h -ppn 1 -n 2 %s %s/received %[2]s/gates/end 9000", crowdedOpenMPI, dir)
		j := &fabricJob{run: c.startCommand(fabricLimit, "/usr/bin/env", strings.Fields(line)...)}
		j.awaitRound()
		j.id = c.awaitNewestJob()
		for range 3 {
			c.checkpointNow(j.id)
			j.awaitRound()
		}
		c.loseOnly(j.id, 1)
		j.awaitRound()
		(&shifting{cluster: c, id: j.id}).moves(0)
		j.awaitRound()
		c.must("lam", "vacate", j.id.String())
		j.endsWith(job.ExitCheckpoint)
		j.run = c.startCommand(fabricLimit, "lam", "restart", "--attach", j.id.String())
		j.awaitText("# round")
		c.must("/bin/touch", dir+"/gates/end")
		if out := j.endsWith(0); !strings.Contains(out, "every byte was right") || bench.SumFabricCounters(j.err.String()).Carried() != job.FabricOFI {
			t.Errorf("%s%s", out, j.err.String())
		}
	})
}

// A job whose provider cannot be used says why and goes on over TCP, whether the check finds that or one rank does.
func TestSiteFabricFallsBack(t *testing.T) {
	tier.Site(t)
	asOneUser(t, func(t *testing.T, u user) {
		c := bootForFabric(t, u)
		dir := c.newStaged().dir
		buildWithOpenMPI4(t, dir+"/fabric", mpicheck()...)
		run := func(script string) (out, said string) {
			r := c.startCommand(fabricLimit, "/usr/bin/env", append(strings.Fields("LAM_FABRIC_STATS=1 mpirun --fabric ofi --launcher openmpi -ppn 1 -n 2 "+crowdedOpenMPI),
				"sh", "-c", script+"; exec "+dir+"/fabric 1 sizes")...)
			return r.endsWith(0), r.err.String()
		}
		want, said := run("true")
		if bench.SumFabricCounters(said).Carried() != job.FabricOFI || strings.Contains(said, "falls back") {
			t.Errorf("without a fault:\n%s", said)
		}
		r := c.startCommand(fabricLimit, "mpirun", strings.Fields("--fabric ofi -x LAM_FABRIC_STATS=1 -x FI_PROVIDER=sockets -ppn 1 -n 2 "+crowdedOpenMPI+" "+dir+"/fabric 1 ssend")...)
		if r.endsWith(0); strings.Count(r.err.String(), "uses sockets on") != 2 {
			t.Errorf("want the provider that an option names:\n%s", r.err.String())
		}
		for script, why := range map[string]string{
			"export FI_PROVIDER=cxi":                                   "n1: .* has no provider .* for FI_PROVIDER=cxi",
			"export LAM_FABRIC_LIBRARY=/absent":                        "cannot be loaded .*/absent",
			"[ $OMPI_COMM_WORLD_RANK = 0 ] || export FI_PROVIDER=none": "FI_PROVIDER=none",
		} {
			got, said := run(script)
			if got != want || strings.Count(said, "falls back") != 1 || !regexp.MustCompile(why).MatchString(said) || bench.SumFabricCounters(said).Carried() != "sockets" {
				t.Errorf("%s: output:\n%swant:\n%sand one warning with %q in:\n%s", script, got, want, why, said)
			}
		}
		for provider, want := range map[string]string{"tcp": `site's libfabric +OK +tcp.* carry data`, "cxi": `site's libfabric +warn .*FI_PROVIDER=cxi`} {
			if out, _ := c.command(time.Minute, "/usr/bin/env", "FI_PROVIDER="+provider, "lam", "doctor", "--quick").CombinedOutput(); !regexp.MustCompile(want).Match(out) {
				t.Errorf("want %s in:\n%s", want, out)
			}
		}
	})
}

// Slurm gives each step its own part of a Slingshot network; here a prolog of its tasks does. All ranks get that of one
// step, and another after a requeue.
func TestSiteFabricUnderSlurm(t *testing.T) {
	tier.Site(t)
	needFabric(t)
	dir, err := os.MkdirTemp("/var/tmp", "lam-prolog") // the nodes have a /tmp of their own
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	const prolog = "#!/bin/sh\necho export SLINGSHOT_VNIS=${SLURM_RESTART_COUNT:-0}.${SLURM_STEP_ID:-script}\n"
	if err := errors.Join(os.Chmod(dir, 0o755), os.WriteFile(dir+"/prolog", []byte(prolog), 0o755)); err != nil {
		t.Fatal(err)
	}
	c := slurmtest.StartSite(t, 3, "KillWait=120", "TaskProlog="+dir+"/prolog")
	if err := progtest.Programs(t.Context(), "../..", c.Dir); err != nil {
		t.Fatal(err)
	}
	buildWithOpenMPI4(t, c.Dir+"/received", "testdata/received.c")
	read := func(name string) string {
		text, _ := os.ReadFile(c.Dir + "/" + name) // absent until the job starts
		return string(text)
	}
	awaitRound := func() {
		c.AwaitText("out", fmt.Sprintf("# round %d\n", strings.Count(read("out"), "# round")+2), fabricLimit)
	}
	id := c.SubmitBy(strings.Fields("env LAM_FABRIC_STATS=1 lam sbatch --lam-fabric=ofi --lam-spares=1"), "#!/bin/bash\nmpirun -n 2 received gate\n",
		"--nodes=3", "--ntasks-per-node=1", "--no-kill", "--open-mode=append", "--output=out", "--error=err")
	awaitRound()
	c.Control("requeue", id)
	c.Await(id, fabricLimit, "RUNNING")
	c.AwaitText("err", "from checkpoint", fabricLimit)
	awaitRound()
	c.PowerOff(c.Nodes[1])
	c.AwaitText("err", "recovered", fabricLimit)
	awaitRound()
	if err := c.Command("touch", "gate").Run(); err != nil {
		t.Fatal(err)
	}
	c.Await(id, fabricLimit, "COMPLETED")
	networks := regexp.MustCompile(`SLINGSHOT_VNIS=\S+`).FindAllString(read("err"), -1)
	if networks = slices.Compact(networks); len(networks) != 2 || !strings.Contains(networks[0], "=0.") || !strings.Contains(networks[1], "=1.") ||
		strings.Contains(read("err"), ".script") || !strings.Contains(read("out"), "every byte was right") || bench.SumFabricCounters(read("err")).Carried() != job.FabricOFI {
		t.Errorf("networks %q:\n%s", networks, read("err"))
	}
}

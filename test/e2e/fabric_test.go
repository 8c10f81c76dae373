package e2e

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/lampause/lampause/bench"
	"github.com/lampause/lampause/bench/eval"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/mpi/companion"
	"github.com/lampause/lampause/test/progtest"
	"github.com/lampause/lampause/test/software"
	"github.com/lampause/lampause/test/tier"
)

const (
	fabricLimit  = 6 * time.Minute
	closingWires = "LAM_FABRIC_STATS=1 LAM_FABRIC_CLOSE_MS=50"
)

// fabricMPI is an MPI library with which mpicheck runs.
type fabricMPI struct {
	name    string
	install func(testing.TB) software.MPI // nil: Debian's Open MPI 4
	options string                        // of both launchers
	plain   string                        // more options of its own
	parts   string                        // of the program
}

const crowdedOpenMPI = "--oversubscribe --bind-to none --mca mpi_yield_when_idle 1"

// fewerWindows shortens a round of mpicheck. noWindows is for Open MPI 4, which has either them or threads.
const (
	fewerWindows = "-post_start -lock_all -requests"
	noWindows    = fewerWindows + " -fence -lock -atomics -ordering"
)

// openMPI4 needs lampause's corrections under its own launcher, too, or there would be no reference.
func openMPI4(name, parts string) fabricMPI {
	return fabricMPI{
		name: name, options: crowdedOpenMPI, parts: parts,
		plain: "--allow-run-as-root --mca mca_base_component_path SYSTEM_DEFAULT:" + build().dir,
	}
}

// Each library uses all of the provider over wires that close at random, and loses nodes meanwhile.
func TestFabricLibraries(t *testing.T) {
	tier.Site(t)
	all := []fabricMPI{
		{name: "MPICH 5", install: software.MPICH5, parts: fewerWindows},
		{name: "Open MPI 5", install: software.OpenMPI5, options: crowdedOpenMPI, plain: "--allow-run-as-root --mca btl self,sm", parts: fewerWindows},
		openMPI4("Open MPI 4 with windows", fewerWindows+" -threads"),
		openMPI4("Open MPI 4 with threads", noWindows),
		{name: "Intel MPI", install: software.IntelMPI, parts: fewerWindows},
		{name: "MVAPICH", install: software.MVAPICH, parts: fewerWindows},
	}
	asOneUser(t, func(t *testing.T, u user) {
		c := bootForFabric(t, u)
		for _, l := range tier.Sample(t, 1, all, func(l fabricMPI) string { return l.name }) {
			t.Run(l.name, func(t *testing.T) {
				j := l.start(c.in(t), "socket")
				for _, pod := range tier.Pick([]int{1, 0}, []int{1}) {
					j.c.checkpointNow(j.id)
					j.awaitRound()
					j.c.loseOnly(j.id, pod)
				}
				if sum := j.finish(""); sum.Resent == 0 {
					t.Errorf("no closing hit a message: %+v", sum)
				}
			})
		}
	})
}

// A program of the system's MPICH runs with MPICH 5 in place of its library, and loses a node.
func TestFabricSubstitute(t *testing.T) {
	tier.Site(t)
	lib := software.MPICH5(t).Lib()
	asOneUser(t, func(t *testing.T, u user) {
		c := bootForFabric(t, u)
		dir := c.newStaged().dir
		if err := progtest.BuildMPI(t.Context(), ".", dir+"/fabric", append(mpicheck(), "-O2")...); err != nil {
			t.Fatal(err)
		}
		start := func(launcher, until string) *run {
			line := fmt.Sprintf("-C %s/job %s -n 4 ../fabric %s sizes types collectives", dir, launcher, until)
			return c.startCommand(fabricLimit, "/usr/bin/env", strings.Fields(line)...)
		}
		j := &fabricJob{gate: dir + "/gates/end", want: start(progtest.NeedMPI(t), "1").endsWith(0)}
		j.run = start(closingWires+" mpirun --ckpt-interval 1h -ppn 2 --fabric socket --mpi-library "+lib, j.gate)
		j.awaitText("ranks run")
		time.Sleep(time.Second) // for closings to come, however fast a round is
		j.id = c.awaitNewestJob()
		c.checkpointNow(j.id)
		j.awaitRound()
		c.loseOnly(j.id, 1)
		j.finish("")
	})
}

// A job moves without a rollback, is vacated, and goes on under new daemons.
func TestFabricMovesAndRestarts(t *testing.T) {
	tier.Site(t)
	asOneUser(t, func(t *testing.T, u user) {
		c := bootForFabric(t, u)
		j := openMPI4("", fewerWindows+" -threads").start(c, "socket")
		c.checkpointNow(j.id)
		(&shifting{cluster: c, id: j.id}).moves(1)
		j.awaitRound()
		c.must("lam", "vacate", j.id.String())
		before := j.endsWith(job.ExitCheckpoint)
		c.must("lam", "halt")
		c.bootAgain(2, 1)
		j.run = c.startCommand(fabricLimit, "lam", "restart", "--attach", j.id.String())
		j.finish(before)
	})
}

// What cannot use RDMA says so.
func TestFabricWithoutRDMA(t *testing.T) {
	tier.Site(t)
	asOneUser(t, func(t *testing.T, u user) {
		c := bootForFabric(t, u)
		t.Run("MPI without libfabric", func(t *testing.T) {
			if out, _ := exec.CommandContext(t.Context(), "mpichversion").Output(); !strings.Contains(string(out), "ch4:ucx") {
				t.Skip("this MPICH is not built for UCX alone")
			}
			r := c.in(t).start(fabricLimit, "--fabric", "rdma", "-n", "2", "ring")
			r.endsWith(job.ExitUsage)
			if jobs := r.c.jobs(); len(jobs) > 0 || !strings.Contains(r.err.String(), "does not load libfabric") || !strings.Contains(r.err.String(), "--mpi-library") {
				t.Errorf("jobs: %+v\n%s", jobs, r.err.String())
			}
		})
		if devices, _ := filepath.Glob("/dev/infiniband/uverbs*"); len(devices) > 0 {
			c.env = append(c.env, "LAM_FABRIC_DEVICE=absent")
		}
		t.Run("no device", func(t *testing.T) {
			j := openMPI4("", "sizes").start(c.in(t), "rdma")
			j.c.await(releaseWait, "the warning", func() bool { return strings.Contains(j.err.String(), "falls back to sockets") })
			j.finish("")
		})
		t.Run("lam bench", func(t *testing.T) { benchFabric(c.in(t)) })
	})
}

// benchFabric checks that figures of the socket wire do not pass for those of RDMA.
func benchFabric(c *cluster) {
	needOpenMPI4(c.t)
	out := c.startCommand(fabricLimit, "lam", strings.Fields("bench fabric --booted --rounds 1 --mpicc mpicc.openmpi -o json")...).endsWith(0)
	var r eval.FabricResult
	if err := json.Unmarshal([]byte(out), &r); err != nil || len(r.Wires) != 3 || r.Wires[0].Fabric != "rdma" {
		c.t.Fatalf("%v\n%s", err, out)
	}
	for _, w := range r.Wires {
		if w.Carried != map[string]string{"rdma": "sockets", "socket": "sockets", "ofi": "ofi"}[w.Fabric] || w.ShortUS.Median <= 0 || w.LongUS.Median <= 0 || w.ReconnectMS.Median <= 0 {
			c.t.Errorf("%+v", w)
		}
	}
}

func needFabric(t *testing.T) {
	t.Helper()
	if _, err := companion.Of(build().dir+"/lam", companion.FabricLibrary); err != nil {
		t.Skip("needs the provider, which ./run test builds")
	}
}

func bootForFabric(t *testing.T, u user) *cluster {
	t.Helper()
	needFabric(t)
	return boot(t, u, 2, 1)
}

// in returns the cluster for a subtest. If that fails, its jobs are ended for the sake of the next.
func (c *cluster) in(t *testing.T) *cluster {
	sub := *c
	sub.t, sub.env = t, slices.Clone(c.env)
	t.Cleanup(func() {
		for _, j := range sub.jobs() {
			if t.Failed() && !j.State.Final() {
				_ = sub.command(time.Minute, "lam", "kill", j.Job.String()).Run()
			}
		}
	})
	return &sub
}

func needOpenMPI4(t *testing.T) {
	t.Helper()
	if _, err := exec.LookPath("mpicc.openmpi"); err != nil {
		t.Skip("Open MPI is not installed: apt-get install libopenmpi-dev")
	}
}

func buildWithOpenMPI4(t *testing.T, out string, args ...string) {
	t.Helper()
	needOpenMPI4(t)
	if said, err := exec.CommandContext(t.Context(), "mpicc.openmpi", append([]string{"-O2", "-o", out}, args...)...).CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, said)
	}
}

// loseOnly loses the node of a pod. The other pods have to roll back in place.
func (c *cluster) loseOnly(id job.ID, pod int) {
	c.t.Helper()
	c.awaitResumed(id)
	before := len(c.job(id).Bills)
	c.loseNode(id, pod)
	if b := c.job(id).Bills[before]; len(b.Pods) != 1 {
		c.t.Errorf("more than pod %d was restarted: %+v", pod, b)
	}
}

// fabricJob is mpicheck with two ranks on each of two nodes. It runs until finish.
type fabricJob struct {
	*run
	id         job.ID
	gate, want string
	wire       string // the value of --fabric; "" is socket
}

// start runs the program under the library's own launcher, and then as a job.
func (l fabricMPI) start(c *cluster, wire string) *fabricJob {
	c.t.Helper()
	dir, launcher := c.newStaged().dir, "mpirun.openmpi"
	if l.install == nil {
		buildWithOpenMPI4(c.t, dir+"/fabric", mpicheck()...)
	} else {
		mpi := l.install(c.t)
		mpi.Build(c.t, dir+"/fabric", mpicheck()...)
		launcher = mpi.Launcher()
		c.env = slices.Concat(c.env, mpi.Env, []string{"PATH=" + c.bins + ":" + mpi.Bin + ":" + os.Getenv("PATH")})
	}
	start := func(launcher, until string) *run {
		line := fmt.Sprintf("-C %s/job %s %s -n 4 ../fabric %s %s", dir, launcher, l.options, until, l.parts)
		return c.startCommand(fabricLimit, "/usr/bin/env", strings.Fields(line)...)
	}
	j := &fabricJob{gate: dir + "/gates/end", want: start("-u I_MPI_PMI_LIBRARY "+launcher+" "+l.plain, "1").endsWith(0)}
	j.wire = wire
	j.run = start(closingsOf(wire)+" mpirun --ckpt-interval 1h -ppn 2 --fabric "+wire, j.gate)
	j.awaitText("ranks run")
	time.Sleep(time.Second) // for closings to come, however fast a round is
	j.id = c.awaitNewestJob()
	return j
}

// awaitRound waits until the job has come further than ever before.
func (j *fabricJob) awaitRound() {
	j.c.t.Helper()
	rounds := func() int { return strings.Count(j.out.String(), "# round") }
	before := rounds()
	j.c.await(fabricLimit, "a further round", func() bool { return rounds() > before })
}

// finish lets the job end, and checks its output, of which an earlier command has printed the beginning.
func (j *fabricJob) finish(beginning string) bench.FabricCounters {
	j.c.t.Helper()
	j.awaitRound() // else lost work may have printed rounds that the job never reaches again
	j.c.must("/bin/touch", j.gate)
	if got := beginning + j.endsWith(0); got != j.want {
		j.c.t.Errorf("output:\n%swant:\n%s", got, j.want)
	}
	return wantCarried(j.c.t, j.err.String(), j.wire, 4)
}

// closingsOf returns the variables that close a wire at random. With the site's libfabric each closing of a rank makes all
// others close, and open the provider again, so they are rarer.
func closingsOf(wire string) string {
	if wire == job.FabricOFI {
		return "LAM_FABRIC_STATS=1 LAM_FABRIC_CLOSE_MS=1000"
	}
	return closingWires
}

// wantCarried is wantClosings, or for the site's libfabric checks that all ranks used nothing else between nodes.
func wantCarried(t *testing.T, said, wire string, ranks int) bench.FabricCounters {
	t.Helper()
	if wire != job.FabricOFI {
		return wantClosings(t, said, ranks)
	}
	sum := bench.SumFabricCounters(said)
	if t.Logf("%+v", sum); sum.Endpoints < ranks || sum.Carried() != job.FabricOFI || sum.Closings < sum.Endpoints {
		t.Errorf("want the site's libfabric, and closings of it, in %d ranks:\n%s", ranks, said)
	}
	return sum
}

// wantClosings checks in a job's standard error that all ranks used the socket wire, and closed it more often
// than the checkpoints of any test here do.
func wantClosings(t *testing.T, said string, ranks int) bench.FabricCounters {
	t.Helper()
	sum := bench.SumFabricCounters(said)
	t.Logf("%+v", sum)
	if sum.Endpoints < ranks || sum.Carried() != "sockets" || sum.Closings <= 3*sum.Endpoints {
		t.Errorf("want random closings of sockets in %d ranks:\n%s", ranks, said)
	}
	return sum
}

package e2e

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/lampause/lampause/test/software"
	"github.com/lampause/lampause/test/tier"
)

// rdmaSiteEnv is what modules and Slurm set at a site with InfiniBand. The test machine has neither the
// adapter nor a Slurm job, so a setting that reaches its MPI library makes the program fail.
const rdmaSiteEnv = `UCX_TLS=rc,self UCX_NET_DEVICES=mlx5_0:1 FI_PROVIDER=verbs FI_TCP_IFACE=ib0
	OMPI_MCA_pml=ucx OMPI_MCA_osc=ucx OMPI_MCA_plm=slurm PRTE_MCA_plm=slurm
	I_MPI_OFI_PROVIDER=mlx I_MPI_PMI_LIBRARY=/opt/slurm/lib/libpmi2.so
	I_MPI_HYDRA_BOOTSTRAP=slurm I_MPI_HYDRA_BOOTSTRAP_EXEC_EXTRA_ARGS=--external-launcher
	HYDRA_BOOTSTRAP=slurm HYDRA_LAUNCHER_EXTRA_ARGS=--external-launcher`

// library is an MPI library, and a way to use it.
type library struct {
	name    string
	install func(testing.TB) software.MPI
	env     string // of every run
	own     string // options of its own launcher
	mpirun  string // options of lampause's
	params  string // the site's choice of interfaces, as an MCA parameter
}

func libraries() []library {
	const (
		crowded = "--oversubscribe --bind-to none --mca mpi_yield_when_idle 1"
		asRoot  = "OMPI_ALLOW_RUN_AS_ROOT=1 OMPI_ALLOW_RUN_AS_ROOT_CONFIRM=1"
	)
	return []library{
		{name: "MPICH 5", install: software.MPICH5},
		{
			name: "Open MPI 5", install: software.OpenMPI5, env: asRoot, own: crowded, mpirun: crowded,
			params: "btl_tcp_if_include = ib0",
		},
		{
			name: "Open MPI 5 without eth0", install: software.OpenMPI5, env: asRoot, own: crowded, mpirun: crowded,
			params: "btl_tcp_if_exclude = lo,eth0",
		},
		{name: "MPICH 5 on libfabric", install: software.MPICH5, env: "MPIR_CVAR_CH4_NETMOD=ofi"},
		{name: "MPICH 5 under hydra", install: software.MPICH5, env: "MPIR_CVAR_CH4_NETMOD=ofi", mpirun: "--launcher hydra -iface ib0"},
		{name: "Intel MPI", install: software.IntelMPI},
		{name: "Intel MPI under hydra", install: software.IntelMPI, mpirun: "--launcher hydra"},
	}
}

// Programs of current MPI libraries, with several ranks on a node and the settings of a site with InfiniBand,
// are restarted on one node and survive the loss of a node. They end as under their own launcher.
func TestLibrariesWithSiteSettings(t *testing.T) {
	tier.Site(t)
	for _, l := range tier.Sample(t, 2, libraries(), func(l library) string { return l.name }) {
		t.Run(l.name, func(t *testing.T) { asOneUser(t, l.test) })
	}
}

func (l library) test(t *testing.T, u user) {
	mpi, c := l.install(t), boot(t, u, 2, 1)
	mpi.Build(t, c.dir+"/exchange", "testdata/exchange.c")
	mpi.Build(t, c.dir+"/abort", "../../examples/abort.c")
	// The interfaces are to come from parameter files alone.
	c.env = slices.DeleteFunc(c.env, func(v string) bool {
		return strings.Contains(v, "_tcp_if_include=") || strings.HasPrefix(v, "I_MPI_PMI_LIBRARY=")
	})
	c.env = slices.Concat(c.env, mpi.Env, strings.Fields(l.env), []string{"PATH=" + c.bins + ":" + mpi.Bin + ":" + os.Getenv("PATH")})
	want := c.must(mpi.Launcher(), strings.Fields(l.own+" -n 4 ./exchange .")...)

	c.env = append(c.env, strings.Fields(rdmaSiteEnv)...)
	c.must("/bin/sh", "-c", "mkdir -p .openmpi .prte && echo btl = ^sm,tcp >.openmpi/mca-params.conf")
	if got := c.restartExchange(append([]string{mpi.Launcher()}, strings.Fields(l.own)...)); got != want {
		t.Errorf("after a restart on one node:\n%swant\n%s", got, want)
	}
	// Only now: without a cluster Open MPI keeps the host's interfaces, and this host has no ib0.
	c.must("/bin/sh", "-c", `echo "$0" >>.openmpi/mca-params.conf && echo prte_if_include = ib0 >.prte/mca-params.conf`, l.params)
	layouts := []string{"2"}
	if l.mpirun == "" {
		layouts = append(layouts, "4") // the PMI server sees another MPI_Init when one node has all ranks
	}
	for _, perNode := range layouts {
		gate := "gate" + perNode
		r := c.start(5*time.Minute, strings.Fields(l.mpirun+" --ckpt-interval 1s -n 4 -ppn "+perNode+" ./exchange "+gate)...)
		awaitExchange(r)
		id := c.running()
		c.awaitEpoch(id, c.job(id).Epoch)
		c.loseNode(id, 0)
		if got := endExchange(r, gate); got != want {
			t.Errorf("after the loss of a node with %s ranks:\n%swant\n%s", perNode, got, want)
		}
	}
	r := c.start(time.Minute, strings.Fields(l.mpirun+" -n 2 ./abort 7")...)
	if code, _ := r.wait(); code != 7 {
		t.Errorf("MPI_Abort with 7: exit code %d\n%s", code, r.err.String())
	}
}

// restartExchange runs exchange.c under a launcher without the cluster, kills it at a checkpoint and restarts
// it. It returns the output of both runs.
func (c *cluster) restartExchange(launcher []string) string {
	c.t.Helper()
	r := c.startCommand(5*time.Minute, "lam", slices.Concat(
		[]string{"proc", "run", "--pid-file", "pid"}, launcher, []string{"-n", "4", "./exchange", "gate"})...)
	awaitExchange(r)
	pid, err := os.ReadFile(filepath.Join(c.dir, "pid"))
	if err != nil {
		c.t.Fatal(err)
	}
	c.must("lam", "proc", "checkpoint", "--kill", "--pid", strings.TrimSpace(string(pid)), "--out", "image")
	_, before := r.wait()
	return before + endExchange(c.startCommand(5*time.Minute, "lam", "proc", "restart", "image"), "gate")
}

// awaitExchange waits until the ranks of exchange.c have reached each other.
func awaitExchange(r *run) {
	r.c.t.Helper()
	r.c.await(2*time.Minute, "the first exchange", func() bool { return r.ended() || strings.Contains(r.out.String(), "ranks run") })
	if r.ended() {
		r.c.t.Fatalf("the program has ended:\n%s%s", r.out.String(), r.err.String())
	}
}

// endExchange lets exchange.c end, and returns its output.
func endExchange(r *run, gate string) string {
	r.c.t.Helper()
	r.c.must("/bin/touch", gate)
	code, out := r.wait()
	if code != 0 {
		r.c.t.Errorf("exit code %d\n%s", code, r.err.String())
	}
	return out
}

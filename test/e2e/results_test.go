package e2e

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/lampause/lampause/test/progtest"
	"github.com/lampause/lampause/test/software"
	"github.com/lampause/lampause/test/tier"
)

const resultsLimit = 3 * time.Minute

// mpicheck returns the sources of the self-checking MPI program that lam doctor runs.
func mpicheck() []string {
	sources, _ := filepath.Glob("../../cli/selftest/programs/mpicheck/*.c") // the pattern is valid
	return sources
}

// checkedMPI is an MPI library whose results are checked.
type checkedMPI struct {
	name     string
	install  func(testing.TB) software.MPI // nil: one of Debian's
	launcher string                        // Debian's
	options  string                        // of all launchers
	runs     []string                      // the parts of mpicheck for each run; nil: all at once
	ucx      []string                      // parts that it may get wrong over any transport of UCX
}

// Debian's libraries compute right results on every path that lampause selects.
func TestMPIResults(t *testing.T) {
	tier.Cluster(t)
	checkResults(t, []checkedMPI{
		{name: "MPICH", launcher: "mpiexec.mpich", ucx: []string{"requests"}},
		{name: "Open MPI 4", launcher: "mpirun.openmpi", options: crowdedOpenMPI, runs: []string{"-threads", "threads"}},
	})
}

// So do those of conda-forge.
func TestMPIResultsOfNewerLibraries(t *testing.T) {
	tier.Site(t)
	checkResults(t, tier.Sample(t, 1, []checkedMPI{
		{name: "Open MPI 5", install: software.OpenMPI5, options: crowdedOpenMPI},
		{name: "MPICH 5", install: software.MPICH5, ucx: []string{"wildcards"}},
		{name: "MVAPICH", install: software.MVAPICH, ucx: []string{"wildcards", "requests"}},
		{name: "Intel MPI", install: software.IntelMPI},
	}, func(l checkedMPI) string { return l.name }))
}

func checkResults(t *testing.T, libraries []checkedMPI) {
	asOneUser(t, func(t *testing.T, u user) {
		c := boot(t, u, 2, 0)
		for _, l := range libraries {
			t.Run(l.name, func(t *testing.T) { l.check(c.in(t)) })
		}
	})
}

// check runs mpicheck with two ranks on one node and one on another, and under lam batch.
func (l checkedMPI) check(c *cluster) {
	dir := c.newStaged().dir
	launcher := l.build(c, dir+"/mpicheck")
	start := func(c *cluster, line, parts string) *run {
		return c.startCommand(resultsLimit, "/usr/bin/env", strings.Fields("-C "+dir+"/job "+line+" "+l.options+" -n 3 ../mpicheck 1 "+parts)...)
	}
	// A part is left out only if the library gets it wrong without lampause, and without a network.
	var faulty string
	for _, part := range l.ucx {
		r := start(c, "-u UCX_NET_DEVICES UCX_TLS=posix,cma,self MPIR_CVAR_NOLOCAL=1 "+launcher, part)
		if code, _ := r.wait(); code != 0 && strings.Contains(r.err.String(), "mpicheck: rank") {
			faulty += " -" + part
		}
	}
	const mpirun = "mpirun --ckpt-interval 1h -ppn 2"
	for name, path := range map[string]struct{ line, without string }{
		"lam batch": {"lam batch " + launcher, faulty},
		"TCP":       {mpirun, faulty},
		"fabric":    {mpirun + " --fabric socket", ""},
	} {
		if name == "fabric" && l.launcher == "mpiexec.mpich" { // built for UCX alone
			continue
		}
		c.t.Run(name, func(t *testing.T) {
			if name == "fabric" {
				needFabric(t)
			}
			runs := l.runs
			if runs == nil {
				runs = []string{path.without}
			}
			for _, parts := range runs {
				if out := start(c.in(t), path.line, parts).endsWith(0); !strings.HasPrefix(out, "3 ranks run\n") {
					t.Errorf("output:\n%s", out)
				}
			}
		})
	}
}

// build compiles mpicheck, puts the library's commands into the cluster's PATH, and returns its launcher.
func (l checkedMPI) build(c *cluster, out string) (launcher string) {
	switch {
	case l.install != nil:
		mpi := l.install(c.t)
		mpi.Build(c.t, out, mpicheck()...)
		c.env = slices.Concat(c.env, mpi.Env, []string{"PATH=" + c.bins + ":" + mpi.Bin + ":" + os.Getenv("PATH")})
		return mpi.Launcher()
	case l.launcher == "mpirun.openmpi":
		buildWithOpenMPI4(c.t, out, mpicheck()...)
	default:
		progtest.NeedMPI(c.t)
		if err := progtest.BuildMPI(c.t.Context(), ".", out, append([]string{"-O2"}, mpicheck()...)...); err != nil {
			c.t.Fatal(err)
		}
	}
	return l.launcher
}

// An installation by go install has no component for Open MPI 4. Its pods compile one.
func TestMPIResultsWithProgramsOnly(t *testing.T) {
	tier.Cluster(t)
	asOneUser(t, func(t *testing.T, u user) {
		c := prepare(t, u)
		c.must("/bin/sh", "-ec", `mkdir bin; cd "$0"; cp lam lamd mpirun "$HOME/bin"`, c.bins)
		c.bins = c.dir + "/bin"
		c.env = append(c.env, "PATH="+c.bins+":"+os.Getenv("PATH"))
		c.bootAgain(2, 0)
		buildWithOpenMPI4(t, c.dir+"/mpicheck", mpicheck()...)
		c.start(resultsLimit, strings.Fields(crowdedOpenMPI+" -ppn 1 -n 2 ./mpicheck 1 fence")...).endsWith(0)
	})
}

// Open MPI 4 has no right path for windows between nodes under MPI_THREAD_MULTIPLE. The job says what to do.
func TestMPIResultsOfThreadsWithWindows(t *testing.T) {
	tier.Cluster(t)
	asOneUser(t, func(t *testing.T, u user) {
		c := boot(t, u, 2, 0)
		buildWithOpenMPI4(t, c.dir+"/mpicheck", mpicheck()...)
		args := strings.Fields(crowdedOpenMPI + " -n 2 ./mpicheck 1 fence threads")
		c.must("lam", slices.Concat([]string{"batch", "mpirun.openmpi"}, args)...)
		r := c.start(resultsLimit, append([]string{"-ppn", "1"}, args...)...)
		if code, _ := r.wait(); code == 0 || !strings.Contains(r.err.String(), "MPI4PY_RC_THREAD_LEVEL") {
			t.Errorf("exit code %d:\n%s", code, r.err.String())
		}
	})
}

package script_test

import (
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/lampause/lampause/test/slurmtest"
	"github.com/lampause/lampause/test/tier"
)

// module is that of a site with an adapter. Only through it does the script find the launcher, as "start".
const module = `export PATH=$PWD/mpi:$PATH
export UCX_TLS=rc,sm UCX_NET_DEVICES=mlx5_0:1 FI_PROVIDER=verbs
export OMPI_MCA_pml=ucx OMPI_MCA_osc=ucx OMPI_MCA_btl=^tcp OMPI_MCA_plm_rsh_agent=/usr/bin/ssh
export OMPI_MCA_btl_tcp_if_include=ib0 PRTE_MCA_prte_if_include=ib0
export HYDRA_IFACE=ib0 HYDRA_BOOTSTRAP=ssh I_MPI_PMI_LIBRARY=/usr/lib64/libpmi2.so
unset OMPI_MCA_oob_tcp_if_include
export OMPI_MCA_mca_base_param_files=$PWD/mpi/site.conf
`

// TestModulesInsideScripts: a script loads a module and starts MPI programs, before and after a requeue.
func TestModulesInsideScripts(t *testing.T) {
	tier.Site(t)
	openMPI := loadsModule("openmpi", "mpirun.openmpi", "--bind-to none --mca mpi_yield_when_idle 1", "--mpi=pmix", "-threads")
	mpich := loadsModule("mpich", "mpiexec.mpich", "", "--mpi=pmi2", "-requests")
	run(t, slurmtest.StartSite(t, 3, "KillWait=60"), slurmtest.Sample(t, 2,
		onTwoNodes(story("nodes-openmpi", openMPI)), story("mpich", mpich), onTwoNodes(story("nodes-mpich", mpich)), story("openmpi", openMPI))...)
}

// loadsModule runs mpicheck through the launcher by three names and with settings made in other ways, and the given parts of it through srun.
func loadsModule(mpi, launcher, options, srunOptions, parts string) func(site) {
	return func(s site) {
		path, err := exec.LookPath(launcher)
		if err != nil {
			s.t.Skipf("%s is not installed", launcher)
		}
		sources, _ := filepath.Glob("../../../cli/selftest/programs/mpicheck/*.c") // the pattern is valid
		build := exec.CommandContext(s.t.Context(), "mpicc."+mpi, append([]string{"-o", s.Dir + "/mpicheck", "testdata/finalize.c"}, sources...)...)
		if out, err := build.CombinedOutput(); err != nil {
			s.t.Fatalf("%v\n%s", err, out)
		}
		link := "ib0"
		if len(s.Nodes) == 1 { // there the host's links are used, and it has no other
			link = "lo"
		}
		s.write("module", strings.ReplaceAll(module, "ib0", link))
		s.shell("mkdir mpi; ln -s " + path + " mpi/start; ln -s $(command -v hydra_pmi_proxy) mpi; echo oob_tcp_if_include = " + link + " >mpi/site.conf")
		line := " " + options + " -n 2 ./mpicheck "
		named := map[string]string{"openmpi": " --mca pml ucx --mca oob_tcp_if_include ", "mpich": " -genv UCX_TLS rc -iface "}[mpi] + link
		s.write("Makefile", "export OMPI_MCA_pml=ucx\nexport UCX_TLS=rc\nall:\n\tstart"+line+"1 sizes\n")
		id := s.submit("#!/bin/bash -e\n. ./module\n"+
			`perl -e '@ENV{qw(OMPI_MCA_pml UCX_TLS)} = qw(ucx rc); system(@ARGV) && die for 1, 2' start`+line+"$PWD.go sizes >log\n"+
			path+line+"1 sizes >>log\n"+
			"timeout 600 "+launcher+line+"1 sizes >>log\n"+
			"nice env OMPI_MCA_pml=ucx UCX_TLS=rc "+launcher+named+line+"1 sizes >>log\n"+
			"make -s >>log\n"+
			"srun "+srunOptions+" ./mpicheck 1 "+parts+" >>log\n",
			"--ntasks=2", "--lam-interval=1h")
		s.AwaitText("log", "# round 1", limit)
		s.Control("requeue", id)
		s.resumes(id)
		if log := s.raw("log"); strings.Count(log, "2 ranks run\n") != 7 || strings.Count(log, "\nsizes ") != 7 {
			s.t.Errorf("log:\n%s", log)
		}
	}
}

package e2e

import (
	"os/exec"
	"slices"
	"strings"
	"testing"

	"github.com/lampause/lampause/test/sitetest"
	"github.com/lampause/lampause/test/software"
	"github.com/lampause/lampause/test/tier"
)

// GROMACS with two ranks on each of two hosts loses one. Trajectories, energies and the last configuration
// equal those under Open MPI's own launcher, byte for byte.
func TestGROMACSLosesHost(t *testing.T) {
	tier.Site(t)
	if exec.CommandContext(t.Context(), "sh", "-c", hasOpenMPI+" && command -v gmx_mpi").Run() != nil {
		t.Skip("GROMACS is not installed: apt-get install gromacs libopenmpi-dev")
	}
	asOneUser(t, func(t *testing.T, u user) {
		m, s := stageOnHosts(t, u)
		gates := s.dir + "/gates.so"
		if out, err := exec.CommandContext(t.Context(), "mpicc.openmpi", "-shared", "-fPIC", "-o", gates, "testdata/gates.c").CombinedOutput(); err != nil {
			t.Fatalf("%v\n%s", err, out)
		}
		m.must("/usr/bin/env", "-C", s.dir, "sh", testdata(t)+"/water.sh")
		k := onTwoNodes("GROMACS", 2, "-x", "LD_PRELOAD="+gates, "gmx_mpi", "mdrun", "-s", "../topol.tpr", "-reprod", "-pin", "off")
		// Without GMX_NO_NODECOMM the order of sums depends on which ranks share a host.
		m.env = slices.Concat(m.env, k.env, []string{"GMX_NO_NODECOMM=1"})
		out := m.loseHost(s, slices.Concat(k.plain, []string{"-x", "GATES=../open"}, k.prog), slices.Concat(k.args, []string{"-x", "GATES=../gates"}, k.prog))
		m.must("/bin/sh", "-c", `cd "$0" && rm */md.log */state.cpt && test -s job/traj.trr`, s.dir) // those have the time of day
		s.wantUndisturbed(out)
	})
}

func TestGROMACSLosesHostAtOtherSites(t *testing.T) {
	tier.Site(t)
	for _, lacks := range tier.Names(t, 1, "rhel8", "nonet", "rhel8+nonet") {
		t.Run(lacks, func(t *testing.T) {
			sitetest.Imitate(t, strings.Split(lacks, "+")...)
			TestGROMACSLosesHost(t)
		})
	}
}

// So does a program of MPICH 5, where only one rank of each host publishes an address.
func TestMPICH5LosesHost(t *testing.T) {
	tier.Site(t)
	mpi := software.MPICH5(t)
	asOneUser(t, func(t *testing.T, u user) {
		m, s := stageOnHosts(t, u)
		mpi.Build(t, s.dir+"/stages", "-O1", "testdata/stages.c")
		m.env = append(m.env, mpi.Env...)
		s.wantUndisturbed(m.loseHost(s, []string{mpi.Launcher(), "-n", "4", "../stages", "../open"}, []string{"-n", "4", "-ppn", "2", "../stages", "../gates"}))
	})
}

// stageOnHosts boots two hosts and a spare, and makes the directories of a job.
func stageOnHosts(t *testing.T, u user) (*machines, *stagedJob) {
	t.Helper()
	m := switchOn(t, u, 3)
	if out, err := m.bootHosts("-H", "h1,h2,h3", "--spares", "1"); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	return m, m.newStaged()
}

// loseHost runs the command plain, and then mpirun with args, whose output it returns. That job has a checkpoint
// after its first stage, and loses h2 after its second.
func (m *machines) loseHost(s *stagedJob, plain, args []string) string {
	m.t.Helper()
	start := func(dir string, line []string) *run {
		return m.startCommand(3*releaseWait, "/usr/bin/env", append([]string{"-C", s.dir + dir}, line...)...)
	}
	s.want = start("/plain", plain).endsWith(0)
	s.run = start("/job", append([]string{"mpirun", "--ckpt-interval", "1h"}, args...))
	s.awaitText("stage 0")
	s.id = m.awaitNewestJob()
	site.CloseIdle()
	m.await(releaseWait, "a checkpoint", func() bool { // on a busy machine, the leader may change meanwhile
		said, err := m.command(releaseWait, "lam", "checkpoint", s.id.String()).CombinedOutput()
		m.t.Logf("%s", said)
		return err == nil
	})
	s.pass(0)
	s.awaitText("stage 1")
	m.do("fail h2")
	s.pass(1, 2)
	out := s.endsWith(0)
	if !strings.Contains(s.err.String(), "after the loss of h2") {
		m.t.Errorf("no recovery:\n%s", s.err.String())
	}
	m.must("lam", "halt", "--purge")
	return out
}

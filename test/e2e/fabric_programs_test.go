package e2e

import (
	"fmt"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/lampause/lampause/bench"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/test/software"
	"github.com/lampause/lampause/test/tier"
)

// The NAS programs and LAMMPS run over wires that close at random, and lose a node. Output and files equal
// those under Open MPI's own launcher and transports.
func TestFabricPrograms(t *testing.T) {
	tier.Site(t)
	asOneUser(t, func(t *testing.T, u user) {
		runProgramsOverFabric(bootForFabric(t, u), job.FabricSocket, 2)
	})
}

// The same over the site's libfabric, in both versions.
func TestSiteFabricPrograms(t *testing.T) {
	tier.Site(t)
	asOneUser(t, func(t *testing.T, u user) {
		c := bootOnHostNetwork(t, u)
		for _, version := range tier.Names(t, 1, "system", "2.x") {
			t.Run(version, func(t *testing.T) {
				c := c.in(t)
				if version == "2.x" {
					c.env = append(c.env, "LAM_FABRIC_LIBRARY="+software.MPICH5(t).Lib()+"/libfabric.so.1")
				}
				runProgramsOverFabric(c, job.FabricOFI, 1)
			})
		}
	})
}

// runProgramsOverFabric runs LAMMPS and the NAS programs, of which a sample has so many.
func runProgramsOverFabric(c *cluster, wire string, sample int) {
	t := c.t
	buildWithOpenMPI4(t, c.dir+"/thirds.so", "-shared", "-fPIC", "testdata/thirds.c")
	for i, name := range tier.Names(t, sample, strings.Fields("cg.W ft.W is.W mg.W ep.W lu.S bt.S sp.S")...) {
		t.Run(name, func(t *testing.T) {
			if err := bench.OpenMPI("").Build(t.Context(), c.dir, name); err != nil {
				t.Fatal(err)
			}
			onTwoNodes(name, 2, c.dir+"/"+name).overFabric(c.in(t), wire, i%2)
		})
	}
	t.Run("LAMMPS", func(t *testing.T) {
		if _, err := exec.LookPath("lmp"); err != nil {
			t.Skip("LAMMPS is not installed: apt-get install lammps")
		}
		lammps(t, 2, 10, tier.Pick(1000, 200)).overFabric(c.in(t), wire, 1)
	})
}

// overFabric runs the case with a checkpoint after one third, and the loss of a pod's node after two.
func (k launchedCase) overFabric(c *cluster, wire string, pod int) {
	t, s := c.t, c.newStaged()
	start := func(dir string, launcher ...[]string) *run {
		c.must("/usr/bin/env", "-C", s.dir+dir, "sh", "-c", k.input)
		preload := []string{"-x", "LD_PRELOAD=" + c.dir + "/thirds.so"}
		return c.startCommand(fabricLimit, "/usr/bin/env", slices.Concat([]string{"-C", s.dir + dir}, k.env, slices.Concat(launcher...), preload, k.prog)...)
	}
	plain := start("/plain", k.plain)
	want := k.counted(plain.endsWith(0))
	calls := regexp.MustCompile(`# calls (\d+)`).FindStringSubmatch(plain.out.String())
	if calls == nil || len(want) < 3 {
		t.Fatalf("without lampause:\n%s", plain.out.String())
	}

	line := fmt.Sprintf("%s mpirun --fabric %s --ckpt-interval 1h -x GATES=../gates -x CALLS=%s", closingsOf(wire), wire, calls[1])
	s.run = start("/job", strings.Fields(line), k.args)
	s.awaitText("# stage 0")
	s.id = c.awaitNewestJob()
	c.checkpointNow(s.id)
	s.pass(0)
	s.awaitText("# stage 1")
	c.loseOnly(s.id, pod)
	s.pass(1)
	if d := cmp.Diff(want, k.counted(s.endsWith(0))); d != "" {
		t.Errorf("output (-undisturbed +job):\n%s", d)
	}
	if d := cmp.Diff(filesBelow(t, s.dir+"/plain"), filesBelow(t, s.dir+"/job")); d != "" {
		t.Errorf("files (-undisturbed +job):\n%s", d)
	}
	if sum := wantCarried(t, s.err.String(), wire, 4); sum.SharedBytes == 0 {
		t.Errorf("ranks of one node shared no memory: %+v", sum)
	}
}

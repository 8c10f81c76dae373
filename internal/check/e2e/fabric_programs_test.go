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
	"github.com/lampause/lampause/internal/check/tier"
)

// The NAS programs and LAMMPS run over wires that close at random, and lose a node. Output and files equal
// those under Open MPI's own launcher and transports.
func TestFabricPrograms(t *testing.T) {
	tier.Site(t)
	asOneUser(t, func(t *testing.T, u user) {
		c := bootForFabric(t, u)
		buildWithOpenMPI4(t, c.dir+"/thirds.so", "-shared", "-fPIC", "testdata/thirds.c")
		for i, name := range tier.Names(t, 2, strings.Fields("cg.W ft.W is.W mg.W ep.W lu.S bt.S sp.S")...) {
			t.Run(name, func(t *testing.T) {
				if err := bench.OpenMPI("").Build(t.Context(), c.dir, name); err != nil {
					t.Fatal(err)
				}
				onTwoNodes(name, 2, c.dir+"/"+name).overFabric(c.in(t), i%2)
			})
		}
		t.Run("LAMMPS", func(t *testing.T) {
			if _, err := exec.LookPath("lmp"); err != nil {
				t.Skip("LAMMPS is not installed: apt-get install lammps")
			}
			lammps(t, 2, 10, tier.Pick(1000, 200)).overFabric(c.in(t), 1)
		})
	})
}

// overFabric runs the case with a checkpoint after one third, and the loss of a pod's node after two.
func (k launchedCase) overFabric(c *cluster, pod int) {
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

	line := fmt.Sprintf("%s mpirun --fabric socket --ckpt-interval 1h -x GATES=../gates -x CALLS=%s", closingWires, calls[1])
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
	if sum := wantClosings(t, s.err.String(), 4); sum.SharedBytes == 0 {
		t.Errorf("ranks of one node shared no memory: %+v", sum)
	}
}

package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/lampause/lampause/test/progtest"
	"github.com/lampause/lampause/test/tier"
)

// The main job: an unmodified MPI program loses a node, and ends with the output and the files that
// it has under the MPI's own launcher.
func TestJobSurvivesNodeLoss(t *testing.T) {
	tier.Final(t)
	asOneUser(t, func(t *testing.T, u user) {
		t.Run("Open MPI", func(t *testing.T) {
			c := needOpenMPI(t, u, "testdata/steps.c")
			c.surviveLosses([]string{openMPI("mpirun"), "--oversubscribe"}, "steps.openmpi", 1)
		})
		t.Run("MPICH", func(t *testing.T) { boot(t, u, 2, 1).surviveLossesOfMPICH(1) })
	})
}

func (c *cluster) surviveLossesOfMPICH(pods ...int) {
	c.t.Helper()
	program := filepath.Join(c.dir, "steps")
	if err := progtest.BuildMPI(c.t.Context(), ".", program, "-O1", "testdata/steps.c"); err != nil {
		c.t.Fatal(err)
	}
	c.surviveLosses([]string{progtest.NeedMPI(c.t)}, program, pods...)
}

// surviveLosses runs testdata/steps.c under the plain launcher, and as the first job of the cluster.
// That loses the nodes of the pods in turn, each when it has written ten steps past a checkpoint.
func (c *cluster) surviveLosses(plain []string, program string, pods ...int) {
	c.t.Helper()
	const steps = 100
	gates := filepath.Join(c.dir, "gates")
	c.must("/bin/mkdir", "calm", "loss", gates)
	want := c.must("/usr/bin/env", slices.Concat([]string{"-C", "calm"}, plain, []string{"-n", "2", program, fmt.Sprint(steps)})...)
	if strings.Count(want, "\n") != steps {
		c.t.Fatalf("under %s the program prints %q", plain[0], want)
	}
	r := c.start(5*time.Minute, "-n", "2", "-ppn", "1", "--ckpt-interval", "1h", "-wdir", c.dir+"/loss", program, fmt.Sprint(steps), gates)
	allowed := 0
	advance := func(n int) {
		for range n {
			allowed++
			if err := os.WriteFile(filepath.Join(gates, fmt.Sprint(allowed)), nil, 0o644); err != nil {
				c.t.Fatal(err)
			}
		}
		line := fmt.Sprintf("step %d:", allowed)
		c.await(time.Minute, line, func() bool { return r.ended() || strings.Contains(r.out.String(), line) })
	}
	for _, pod := range pods {
		advance(10)
		c.must("lam", "checkpoint", "1")
		advance(10)
		c.loseNode(1, pod)
	}
	advance(steps - allowed)
	c.sameFiles(r, "loss", want)
	recoveries := find(c.events(1), "recovery.begun")
	if len(recoveries) < len(pods) || fmt.Sprint(recoveries[0].Data["pods"]) != fmt.Sprint(pods[:1]) {
		c.t.Errorf("want only the lost ranks restarted, and the others rolled back in place: %+v", recoveries)
	}
}

package e2e

import (
	"os"
	"strings"
	"testing"

	"github.com/lampause/lampause/internal/check/tier"
	"github.com/lampause/lampause/internal/progtest"
)

// While a job runs, the user prepares the next one: edits the inputs, rebuilds the program and renames the
// directory. Ranks that are rolled back in place and ranks that are rebuilt both keep what they had.
func TestInputsAndCodeStay(t *testing.T) {
	tier.Cluster(t)
	progtest.NeedMPI(t)
	asOneUser(t, func(t *testing.T, u user) {
		c := boot(t, u, 2, 1)
		sh := func(script string) string { return c.must("/bin/sh", "-ec", "cd "+c.dir+"; "+script) }
		if err := progtest.BuildMPI(t.Context(), ".", c.dir+"/inputs", "testdata/inputs.c"); err != nil {
			t.Fatal(err)
		}
		sh("mkdir job gates; cp inputs job; cd job; echo abcd >read; echo efgh >update; echo ijkl >closed")
		r := c.start(3*releaseWait, "-n", "2", "-ppn", "1", "--wdir", c.dir+"/job", "--ckpt-interval", "1h", c.dir+"/job/inputs", c.dir+"/gates")
		r.awaitText("stage 0")
		id := c.awaitNewestJob()
		c.must("lam", "checkpoint", id.String())

		sh("sed -i s/^/EDITED/ job/read job/update; rm job/inputs; cp /bin/false job/inputs; mv job moved")
		c.loseNode(id, 1)
		sh("touch gates/0")
		r.awaitText("stage 1")
		sh("sed -i s/^/EDITED/ moved/closed")
		c.loseNode(id, 0)
		sh("touch gates/1")
		r.awaitText("stage 2")
		c.must("lam", "checkpoint", id.String())
		c.loseNode(id, 1)
		sh("touch gates/2 gates/3")
		r.endsWith(0)

		want := strings.Repeat("aei bfj cg- dh- ", 2) + "EDITEDabcd\nEDITEDefgh\nEDITEDijkl\n"
		if got := sh("cd moved; cmp inputs /bin/false; cat log.0 log.1 read update closed"); got != want {
			t.Errorf("files have %q, want %q", got, want)
		}
		if _, err := os.Stat(c.dir + "/job"); err == nil {
			t.Error("the directory was recreated under its old name")
		}
		t.Log(r.err.String())
	})
}

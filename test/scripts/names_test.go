package scripts

import (
	"testing"

	"github.com/lampause/lampause/test/progtest"
	"github.com/lampause/lampause/test/slurmtest"
	"github.com/lampause/lampause/test/tier"
)

// Tasks reach each other under the second names of their nodes, also after a requeue and the loss of a node.
func TestSecondNames(t *testing.T) {
	tier.Site(t)
	progtest.NeedMPI(t)
	s := readScript(t, "testdata/second-names.job")
	c := slurmtest.StartSite(t, 2*s.needsNodes(), "KillWait=60", "MinJobAge=3600", firstJob)
	c.AddNetwork()
	install(t, c.Dir)
	c.Beside(t, slurmtest.Story{Name: "host", Nodes: s.needsNodes(), Tell: func(t *testing.T, c *slurmtest.Cluster) {
		s.equalUnder(t, c, "lam", "sbatch")
	}})
}

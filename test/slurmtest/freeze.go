package slurmtest

import (
	"os"
	"path/filepath"
)

// Freeze stops all processes of a site's node until thaw is called, or the test ends. Its kernel still answers.
func (c *Cluster) Freeze(node string) (thaw func()) {
	c.t.Helper()
	set := func(state string) {
		if err := os.WriteFile(filepath.Join("/sys/fs/cgroup/freezer", c.groups(node), "freezer.state"), []byte(state), 0o644); err != nil {
			c.t.Error(err)
		}
	}
	set("FROZEN")
	thaw = func() { set("THAWED") }
	c.t.Cleanup(thaw)
	return thaw
}

package slurmtest

import (
	"errors"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

// LimitOpenFiles lowers the hard limit of open files for the later jobs on a site's nodes.
func (c *Cluster) LimitOpenFiles(limit uint64) {
	c.t.Helper()
	for _, node := range c.Nodes {
		pids, err := os.ReadFile(filepath.Join("/sys/fs/cgroup/freezer", c.groups(node), "cgroup.procs"))
		if err != nil {
			c.t.Fatal(err)
		}
		for text := range strings.FieldsSeq(string(pids)) {
			pid, err := strconv.Atoi(text)
			if err == nil {
				err = unix.Prlimit(pid, unix.RLIMIT_NOFILE, &unix.Rlimit{Cur: limit, Max: limit}, nil)
			}
			if err != nil && !errors.Is(err, unix.ESRCH) {
				c.t.Fatal(err)
			}
		}
	}
}

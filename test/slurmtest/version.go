package slurmtest

import (
	"errors"
	"os"
	"path/filepath"
	"strings"

	"github.com/lampause/lampause/test/software"
)

// Version says where the programs of Slurm come from.
type Version string

// The versions.
const (
	Installed Version = "installed" // the distribution's: 22.05 on Debian 12
	Slurm24   Version = "24.11"     // unpacked from the packages of Debian 13
	Slurm26   Version = "26.05"     // likewise, of Debian's unstable
)

// defaultVersion is the version of tests that name none.
func defaultVersion() Version {
	if v := os.Getenv("LAM_TEST_SLURM"); v != "" {
		return Version(v)
	}
	return Installed
}

// install links the programs of the cluster's version into etc/bin, which precedes the machine's own in
// PATH. It returns the lines of slurm.conf and slurmdbd.conf that go with them.
func (c *Cluster) install() string {
	c.t.Helper()
	if c.version == Installed {
		return ""
	}
	release := map[Version]software.Release{Slurm24: software.Debian13, Slurm26: software.Unstable}[c.version]
	if release == "" {
		c.t.Fatalf("no Slurm %q: choose %s, %s or %s", c.version, Installed, Slurm24, Slurm26)
	}
	const programs = "usr/sbin/slurm* usr/bin/sacct* usr/bin/salloc usr/bin/sbatch usr/bin/sbcast usr/bin/scancel usr/bin/scontrol usr/bin/sinfo usr/bin/squeue usr/bin/srun"
	root := release.Programs(c.t, programs, "slurmd", "slurmctld", "slurmdbd", "slurm-client")
	find := func(pattern string) []string {
		paths, err := filepath.Glob(filepath.Join(root, pattern))
		if len(paths) == 0 {
			c.t.Fatalf("no %s in %s: %v", pattern, root, err)
		}
		return paths
	}
	err := os.MkdirAll(c.top+"/etc/bin", 0o755)
	for pattern := range strings.FieldsSeq(programs) {
		for _, path := range find(pattern) {
			err = errors.Join(err, os.Symlink(path, c.top+"/etc/bin/"+strings.TrimSuffix(filepath.Base(path), "-wlm")))
		}
	}
	if !c.site {
		err = errors.Join(err, os.WriteFile(c.top+"/etc/cgroup.conf", []byte("CgroupPlugin=disabled\n"), 0o644))
	}
	if err != nil {
		c.t.Fatal(err)
	}
	return "PluginDir=" + find("usr/lib/*/slurm-wlm")[0] + "\n"
}

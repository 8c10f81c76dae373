package local

import (
	"path/filepath"
	"testing"

	"github.com/lampause/lampause/internal/api/paths"
	"github.com/lampause/lampause/internal/api/trust"
	"github.com/lampause/lampause/test/formattest"
)

func TestClusterVersion(t *testing.T) {
	d := paths.Dirs{Runtime: t.TempDir() + "/run", State: t.TempDir() + "/state"}
	formattest.Write(t, d.ClusterFile(), `{"nodes":4,"version":99}`)
	formattest.Refused(t, d.ClusterFile(),
		func() error { _, err := claim(t.Context(), d); return err },
		func() error { _, err := Halt(t.Context(), d, true); return err })
}

func TestStateDirectoryVersions(t *testing.T) {
	for _, name := range []string{bootFile, "jobs/7.files"} {
		d := paths.Dirs{Runtime: t.TempDir(), State: t.TempDir()}
		path := filepath.Join(d.NodeState("n1"), name)
		formattest.Write(t, filepath.Join(d.NodeState("n1"), bootFile), "1\n")
		formattest.Write(t, path, formattest.Newer)
		formattest.Refused(t, path,
			func() error { _, err := releaseState(d, false, false); return err },
			func() error { _, err := Halt(t.Context(), d, true); return err })
	}
}

func TestLogOwnerVersion(t *testing.T) {
	c := HostConfig{Dirs: paths.Dirs{State: t.TempDir()}, Identity: &trust.Identity{Cluster: "id", Node: "n1"}}
	formattest.Write(t, c.logOwner(), "id")
	if node, err := c.member(); err != nil || node != "n1" {
		t.Errorf("member %q, %v", node, err)
	}
	formattest.Write(t, c.logOwner(), formattest.Newer)
	formattest.Refused(t, c.logOwner(), func() error { _, err := c.member(); return err })
}

package hosts

import (
	"testing"

	"github.com/lampause/lampause/internal/api/paths"
	"github.com/lampause/lampause/internal/api/trust"
	"github.com/lampause/lampause/lamd/boot/local"
	"github.com/lampause/lampause/test/formattest"
)

func TestAuthorityVersions(t *testing.T) {
	c := &local.Cluster{ID: "id", Dirs: paths.Dirs{Runtime: t.TempDir(), State: t.TempDir()}}
	r, path := &roll{Authority: &trust.Authority{Cluster: c.ID}, Version: "build"}, c.Authority(c.ID)
	formattest.Must(t, r.write(path))
	formattest.Versions(t, path, "format_version", "id build", func() (string, error) {
		got, err := readRoll(path)
		if err != nil {
			return "", err
		}
		return got.Authority.Cluster + " " + got.Version, nil
	})
	formattest.Refused(t, path,
		func() error { return r.write(path) },
		func() error { return local.ForgetAuthority(c) },
		func() error { _, _, err := Halt(t.Context(), c.Dirs, c, nil, false); return err })
}

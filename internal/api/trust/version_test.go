package trust_test

import (
	"net/netip"
	"path/filepath"
	"testing"

	"github.com/lampause/lampause/internal/api/trust"
	"github.com/lampause/lampause/test/formattest"
)

func TestIdentityVersions(t *testing.T) {
	a, err := trust.Found()
	formattest.Must(t, err)
	id, err := a.Admit("n1", netip.MustParseAddr("127.0.0.1"))
	path := filepath.Join(t.TempDir(), "identity.json")
	formattest.Must(t, err, id.Save(path))
	formattest.Versions(t, path, "version", id, func() (*trust.Identity, error) { return trust.Load(path) })
	formattest.Refused(t, path, func() error { return id.Save(path) })
}

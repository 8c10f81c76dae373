package mpirun

import (
	"path/filepath"
	"testing"

	"github.com/lampause/lampause/internal/api/paths"
	"github.com/lampause/lampause/test/formattest"
)

func TestPositionsVersion(t *testing.T) {
	d := paths.Dirs{Runtime: filepath.Join(t.TempDir(), "run")}
	path := filepath.Join(d.Clients(), "7.pos")
	formattest.Write(t, path, formattest.Newer)
	formattest.Refused(t, path, func() error {
		p := openPositions(d, 7)
		defer p.close(true)
		p.reached(1)(0, 5)
		_, err := p.load()
		return err
	})
}

package record

import (
	"path/filepath"
	"testing"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/test/formattest"
)

func TestExitsVersion(t *testing.T) {
	path := filepath.Join(t.TempDir(), "exits.json")
	formattest.Write(t, path, formattest.Newer)
	formattest.Refused(t, path, func() error { return NewExits(path).Add(job.Exit{}) })
}

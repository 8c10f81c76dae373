package eval

import (
	"path/filepath"
	"testing"

	"github.com/lampause/lampause/test/formattest"
)

func TestResultVersion(t *testing.T) {
	path := filepath.Join(t.TempDir(), "result.json")
	formattest.Write(t, path, `{"cases":1,"version":99}`)
	formattest.Refused(t, path, func() error { _, err := Read(path); return err }, func() error { return Result{}.Write(path) })
}

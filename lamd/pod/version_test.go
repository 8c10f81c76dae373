package pod

import (
	"errors"
	"path/filepath"
	"testing"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/test/formattest"
)

func TestStateVersion(t *testing.T) {
	_, err := decodeExtra([]byte(`{"epoch":"three","version":99}`))
	formattest.Names(t, err, "state of the pod")
	if !errors.Is(err, image.ErrVersion) {
		t.Errorf("%v, want image.ErrVersion", err)
	}
}

func TestSpecVersion(t *testing.T) {
	dir := t.TempDir()
	path := filepath.Join(dir, specFile)
	formattest.Write(t, path, `{"spec":1,"version":99}`)
	formattest.Refused(t, path, func() error { _, err := readSpec(dir); return err })
}

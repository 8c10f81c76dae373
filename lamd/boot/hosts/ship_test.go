package hosts

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/lampause/lampause/mpi/companion"
)

func TestFabricIsShippedFromAPackage(t *testing.T) {
	prefix, there := t.TempDir(), filepath.Join(t.TempDir(), "Jo's home")
	lib := filepath.Join(prefix, "lib/lampause", companion.FabricLibrary)
	if err := errors.Join(os.Mkdir(there, 0o700), os.MkdirAll(filepath.Dir(lib), 0o700), os.WriteFile(lib, []byte("code"), 0o600)); err != nil {
		t.Fatal(err)
	}
	var b boot
	b.o.Lamd, b.o.Launcher = prefix+"/bin/lamd", []string{"sh", "-c", `exec sh -c "$1"`}
	if err := b.shipCompanions(t.Context(), &host{}, there); err != nil {
		t.Fatal(err)
	}
	path, err := companion.Of(there+"/lamd", companion.FabricLibrary)
	if code, _ := os.ReadFile(path); string(code) != "code" {
		t.Errorf("%q, %v", code, err)
	}
	if path, err := companion.Of(there+"/lamd", companion.FabricCheck); err == nil {
		t.Errorf("%s was not installed", path)
	}
}

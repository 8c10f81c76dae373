package bench

import (
	"errors"
	"strings"
	"testing"
)

func TestDeprecatedErrNoCompiler(t *testing.T) {
	t.Setenv("PATH", t.TempDir())
	err := Build(t.Context(), t.TempDir(), Ballast)
	if !errors.Is(err, ErrNoCompiler) || !strings.Contains(err.Error(), InstallCommand) {
		t.Errorf("Build without mpicc: %v, want ErrNoCompiler and InstallCommand", err)
	}
}

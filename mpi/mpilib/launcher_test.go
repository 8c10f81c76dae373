package mpilib

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
)

// The launcher is that of the program's Open MPI, wherever the user is and whatever else
// is installed.
func TestLauncher(t *testing.T) {
	if _, err := exec.LookPath("gcc"); err != nil {
		t.Skipf("no gcc to make programs with: %v", err)
	}
	lampause, err := os.Executable() // in Go as well
	if err != nil {
		t.Fatal(err)
	}
	const mpi = "/bin/true"
	dir := t.TempDir()
	library := link(t, dir, "libmpi.so.40", "", "-shared", "-Wl,-soname,libmpi.so.40")
	dynamic := link(t, dir, "dynamic", "int main(void) { return 0; }", library)
	static := link(t, dir, "static", "int ompi_mpi_state; int main(void) { return 0; }")
	for _, c := range []struct {
		name, program string
		launchers     map[string]string // in bin, beside lib, and in path, which is PATH
		want          string            // "" for none
	}{
		{"beside the library", dynamic, map[string]string{"bin/mpirun": mpi, "path/orterun": mpi}, "bin/mpirun"},
		{"beside the library and lampause", dynamic, map[string]string{"bin/mpirun": lampause, "bin/orterun": mpi, "path/prterun": mpi}, "bin/orterun"},
		{"in PATH", dynamic, map[string]string{"bin/mpirun": lampause, "path/orterun": mpi}, "path/orterun"},
		{"no library, and another launcher near the user", static, map[string]string{"bin/mpirun": mpi, "path/orterun": mpi}, "path/orterun"},
		{"none", dynamic, map[string]string{"bin/mpirun": lampause, "path/mpirun": mpi}, ""},
	} {
		t.Run(c.name, func(t *testing.T) {
			dir := t.TempDir()
			for _, d := range []string{"bin", "lib", "path"} {
				err = errors.Join(err, os.Mkdir(filepath.Join(dir, d), 0o700))
			}
			for name, program := range c.launchers {
				err = errors.Join(err, os.Symlink(program, filepath.Join(dir, name)))
			}
			if err = errors.Join(err, os.Link(library, filepath.Join(dir, "lib/libmpi.so.40"))); err != nil {
				t.Fatal(err)
			}
			t.Chdir(filepath.Join(dir, "lib"))
			t.Setenv("PATH", filepath.Join(dir, "path"))
			got, err := Launcher(c.program, filepath.Join(dir, "lib"))
			if c.want != "" && (err != nil || got != filepath.Join(dir, c.want)) || c.want == "" && err == nil {
				t.Errorf("%q (%v), want %q", got, err, c.want)
			}
		})
	}
}

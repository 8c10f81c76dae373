// Package companion finds the files that are built from C and installed with the programs.
package companion

import (
	"fmt"
	"os"
	"path/filepath"
)

// The files.
const (
	FabricLibrary = "liblampause-fabric.so"
	FabricCheck   = "lam-fabric-check"
	OpenMPIHook   = "mca_hook_lampause.so" // corrects calls of Open MPI 4
)

// All returns the names of the files.
func All() []string { return []string{FabricLibrary, FabricCheck, OpenMPIHook} }

// Of returns the path of a file that belongs to a program: beside it as in a build, or as in a package.
//
// Expected errors: one that names the places.
func Of(program, name string) (string, error) {
	if target, err := filepath.EvalSymlinks(program); err == nil { // else an upgrade has removed it
		program = target
	}
	beside := filepath.Dir(program)
	packaged := filepath.Join(beside, "../lib/lampause")
	for _, dir := range []string{beside, packaged} {
		path := filepath.Join(dir, name)
		if st, err := os.Stat(path); err == nil && st.Mode().IsRegular() {
			return path, nil
		}
	}
	return "", fmt.Errorf("%s is neither in %s nor in %s: copy it there from a release, or build it with ./run build", name, beside, packaged)
}

// Find is Of for the running program.
func Find(name string) (string, error) {
	program, err := os.Executable()
	if err != nil {
		return "", fmt.Errorf("find %s: %w", name, err)
	}
	return Of(program, name)
}

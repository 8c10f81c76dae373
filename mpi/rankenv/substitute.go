package rankenv

import (
	"path/filepath"
	"slices"
	"strings"
)

// StubDir has the stubs that lead to the library of --mpi-library, in the pods of a job with one.
const StubDir = "/dev/shm/lam/mpi"

// libraryVariable has Target.MPILibrary. As it begins with LAM_, srun --export keeps it.
const libraryVariable = "LAM_FABRIC_MPI"

// selectLibrary makes the loader find the substitute for the MPI library.
func (v vars) selectLibrary(t Target) {
	if v.drop(libraryVariable); t.MPILibrary != "" {
		v[libraryVariable], v["LD_LIBRARY_PATH"] = t.MPILibrary, SearchStubs(v["LD_LIBRARY_PATH"])
	}
}

// SearchStubs puts StubDir first in a value of LD_LIBRARY_PATH.
func SearchStubs(list string) string {
	others := slices.DeleteFunc(filepath.SplitList(list), func(dir string) bool { return dir == StubDir })
	return strings.Join(append([]string{StubDir}, others...), ":")
}

// PreloadStubs adds the stubs with these sonames to a value of LD_PRELOAD.
func PreloadStubs(list string, sonames []string) string {
	for _, soname := range sonames {
		list = preload(list, filepath.Join(StubDir, soname))
	}
	return list
}

// MPILibraryOf returns the Target.MPILibrary with which an environment was made.
func MPILibraryOf(env []string) string { return parse(env)[libraryVariable] }

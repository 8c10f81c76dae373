package mpilib

import (
	"debug/buildinfo"
	"fmt"
	"os/exec"
	"path/filepath"
)

// Launcher returns the path of Open MPI's own launcher for the program at path: beside
// the library that File names, where each installation has its own, else in PATH, by
// names that no other MPI has.
//
// Expected errors: one that says what is missing.
func Launcher(path, search string) (string, error) {
	names := []string{"prterun", "orterun", "mpirun.openmpi"}
	// No library is found for python, for static programs, and where only the cache of
	// ld.so knows the directory.
	if _, at := library(path, search, openMPI); at != "" {
		if lib, err := filepath.EvalSymlinks(at); err == nil {
			bin := filepath.Join(filepath.Dir(lib), "..", "bin")
			names = append([]string{filepath.Join(bin, "mpirun"), filepath.Join(bin, "orterun"), filepath.Join(bin, "prterun")}, names...)
		}
	}
	for _, name := range names {
		if l, err := exec.LookPath(name); err == nil && !ours(l) {
			return l, nil
		}
	}
	return "", fmt.Errorf("%s is a program of Open MPI, and neither orterun nor prterun is in PATH; Debian and Ubuntu have it in openmpi-bin", path)
}

// Shadowed returns the first mpirun or mpiexec in the directories of path that is not lampause's, or "".
func Shadowed(path string) string {
	for _, dir := range filepath.SplitList(path) {
		for _, name := range []string{"mpirun", "mpiexec"} {
			if l, err := exec.LookPath(dir + "/" + name); err == nil && !ours(l) {
				return l
			}
		}
	}
	return ""
}

// ours reports whether a launcher is lampause's mpirun, which may be installed beside
// Open MPI's library: it is written in Go, unlike the launcher of any MPI.
func ours(path string) bool {
	_, err := buildinfo.ReadFile(path)
	return err == nil
}

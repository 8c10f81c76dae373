package doctor

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// Each MPI's mpicc as it answers, and what is said of it.
func TestMPICCOwner(t *testing.T) {
	const openMPI = `[ "$1" = --showme:version ] && echo "mpicc: Open MPI 4.1.4 (Language: C)" || { echo "Using built-in specs."; exit 1; }`
	for _, c := range []struct {
		name         string
		mpicc, other string // other is its launcher
		status       Status
		detail, cure string
	}{
		{"MPICH", `[ "$1" = -v ] && echo "mpicc for MPICH version 4.0.2" || { echo "unrecognized option"; exit 1; }`, "", OK, "MPICH version 4.0.2", ""},
		{"Open MPI", openMPI, "exit 0", OK, "Open MPI 4.1.4", ""},
		{"Open MPI without launcher", openMPI, "", Warn, "Open MPI 4.1.4", "openmpi-bin"},
		{"another", "exit 1", "", Warn, "neither", "PMI-1"},
		{"none", "", "", "", "", ""},
	} {
		dir := t.TempDir()
		t.Setenv("PATH", dir)
		for name, text := range map[string]string{"mpicc": c.mpicc, "orterun": c.other} {
			if text == "" {
				continue
			}
			if err := os.WriteFile(filepath.Join(dir, name), []byte("#!/bin/sh\n"+text+"\n"), 0o700); err != nil {
				t.Fatal(err)
			}
		}
		got := mpiccOwner(t.Context())
		if c.status == "" {
			if len(got) != 0 {
				t.Errorf("%s: %+v", c.name, got)
			}
			continue
		}
		if len(got) != 1 || got[0].Status != c.status || !strings.Contains(got[0].Detail, c.detail) || !strings.Contains(got[0].Cure, c.cure) {
			t.Errorf("%s: %+v", c.name, got)
		}
	}
}

package mpich

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// TestFind goes through machines: what is in PATH, and whose program is taken.
func TestFind(t *testing.T) {
	const (
		ours  = "echo 'mpicc for MPICH version 4.0.2'; echo 'HYDRA build details:'"
		other = "echo 'Using built-in specs.' >&2; exit 1"
	)
	for _, c := range []struct {
		name     string
		programs map[string]string
		want     string // its end; "" for none
		compiler func(context.Context) (string, error)
		says     string
	}{
		{"both installed", map[string]string{"mpicc": other, "mpicc.mpich": other}, "/mpicc.mpich", Compiler, ""},
		{"MPICH from source", map[string]string{"mpicc": ours}, "/mpicc", Compiler, ""},
		{"Open MPI alone", map[string]string{"mpicc": other}, "", Compiler, "does not say that it is MPICH's"},
		{"no MPI", nil, "", Compiler, "neither mpicc.mpich nor mpicc"},
		{"launchers of both", map[string]string{"mpiexec": other, "mpiexec.hydra": other}, "/mpiexec.hydra", Launcher, ""},
		{"launcher of MPICH under the common name", map[string]string{"mpiexec": ours}, "/mpiexec", Launcher, ""},
		{"launcher of Open MPI alone", map[string]string{"mpiexec": other}, "", Launcher, "mpiexec.hydra is not in PATH"},
	} {
		t.Run(c.name, func(t *testing.T) {
			dir := t.TempDir()
			for name, text := range c.programs {
				if err := os.WriteFile(filepath.Join(dir, name), []byte("#!/bin/sh\n"+text+"\n"), 0o700); err != nil {
					t.Fatal(err)
				}
			}
			t.Setenv("PATH", dir)
			got, err := c.compiler(t.Context())
			if c.want != "" {
				if err != nil || got != dir+c.want {
					t.Errorf("%q, %v; want %s", got, err, c.want)
				}
				return
			}
			if !errors.Is(err, ErrMissing) || !strings.Contains(err.Error(), c.says) {
				t.Errorf("%q, %v; want ErrMissing that says %q", got, err, c.says)
			}
		})
	}
}

package mpirun

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/test/progtest"
)

// A program of Open MPI is not run as ranks that would not find each other, wherever it
// stands on the command line.
func TestOpenMPIRefused(t *testing.T) {
	src := filepath.Join(t.TempDir(), "solver.c")
	if err := os.WriteFile(src, []byte("int ompi_mpi_state;\nint main(void) { return 0; }\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	solver := progtest.Build(t, src)
	for _, args := range []string{solver, "-n 2 " + solver + " input", "sh -c true : -n 2 " + solver} {
		o, err := parse(strings.Fields(args), nil)
		if err != nil {
			t.Fatal(err)
		}
		_, err = buildSpec(&o, []string{"PATH=/bin"}, "/")
		if apierror.ExitCode(err) != job.ExitUsage {
			t.Fatalf("%s: exit %d (%v), want %d", args, apierror.ExitCode(err), err, job.ExitUsage)
		}
		for _, word := range []string{solver, "Open MPI", "--launcher openmpi"} {
			if !strings.Contains(err.Error(), word) {
				t.Errorf("%s: %q does not say %q", args, err, word)
			}
		}
	}
}

// Transports that a checkpoint cannot take are avoided with a word when they are
// inherited.
func TestAvoided(t *testing.T) {
	for value, want := range map[string]string{
		"":            "",
		"tcp,self":    "",
		"posix,sysv":  "",
		"self,sm":     `"sm" is a device, or may choose one`,
		"^cma":        `"^cma" is a device`,
		"tcp,xpmem":   `"xpmem" is a device`,
		"posix,,self": `"" is a device`,
		"rc_mlx5,cma": "; the ranks use posix,cma,tcp,self",
		"all":         "UCX_TLS=all of the environment: ",
	} {
		got := avoided(&job.Spec{Env: []string{"UCX_TLS=" + value}})
		if (got == "") != (want == "") || !strings.Contains(got, want) {
			t.Errorf("UCX_TLS=%s: %q, want %q", value, got, want)
		}
	}
}

package mpi

import (
	"bufio"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/test/progtest"
)

// A process counts from its MPI_Init on, not while the library is only loaded;
// also one that a shell started, and not one that a launcher of its own did. The
// library of the test has what Open MPI has: a name and a variable.
func TestOpenMPIInProcesses(t *testing.T) {
	dir := t.TempDir()
	write := func(name, text string) string {
		path := filepath.Join(dir, name)
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		return path
	}
	const state = "int ompi_mpi_state;\nvoid MPI_Init(void) { ompi_mpi_state = 2; }\n"
	const program = `#include <stdio.h>
void MPI_Init(void);
int main(void) { puts("loaded"); fflush(stdout); getchar(); MPI_Init(); puts("begun"); fflush(stdout); getchar(); getchar(); return 0; }
`
	lib := progtest.Build(t, write("libmpi.so.40.c", state), "-shared", "-fPIC", "-Wl,-soname,libmpi.so.40")
	dynamic := progtest.Build(t, write("dynamic.c", program), lib, "-Wl,-rpath,"+filepath.Dir(lib))
	static := progtest.Build(t, write("static.c", state+program))
	for _, c := range []struct {
		name string
		argv []string
		env  string
		want string
	}{
		{"directly", []string{dynamic}, "", "libmpi.so.40"},
		{"as a rank of ours", []string{dynamic}, "OMPI_COMM_WORLD_RANK=0", "libmpi.so.40"},
		{"in a script", []string{"/bin/sh", "-c", dynamic + "; true"}, "", "libmpi.so.40"},
		{"linked statically", []string{static}, "", "static"},
		{"with a launcher of its own", []string{dynamic}, "PMIX_RANK=0", ""},
	} {
		t.Run(c.name, func(t *testing.T) {
			cmd := exec.CommandContext(t.Context(), c.argv[0], c.argv[1:]...)
			cmd.Env = []string{"PATH=/bin", c.env}
			in, err := cmd.StdinPipe()
			if err != nil {
				t.Fatal(err)
			}
			out, err := cmd.StdoutPipe()
			if err != nil {
				t.Fatal(err)
			}
			if err := cmd.Start(); err != nil {
				t.Fatal(err)
			}
			defer func() { _, _ = in.Close(), cmd.Wait() }() // it ends with its input
			look := mpiLook{flags: map[string]initFlag{}, sys: kernel.New(nil)}
			lines := bufio.NewScanner(out)
			for _, want := range []string{"", c.want} {
				if !lines.Scan() {
					t.Fatalf("the program ended: %v", lines.Err())
				}
				if got, loaded := look.rank(cmd.Process.Pid); got != want || loaded != (c.want != "") {
					t.Errorf("after %q: %q, loaded %t, want %q", lines.Text(), got, loaded, want)
				}
				if _, err := io.WriteString(in, "\n"); err != nil {
					t.Fatal(err)
				}
			}
		})
	}
}

package mpirun

import (
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"testing"

	"github.com/lampause/lampause/test/progtest"
)

// Without a cluster, the launcher is that of the program's MPI wherever the command line names the program, and it gets
// our options in its own words.
func TestLauncherLine(t *testing.T) {
	hydra, dir := progtest.NeedMPI(t), t.TempDir()
	for name, text := range map[string]string{
		"run/app.c": "#include <mpi.h>\nint main(int c, char **v) { return MPI_Init(&c, &v); }\n", "programs": "-n 2 run/app\n", "other/mpirun": "#!/bin/sh\n",
	} {
		if err := os.MkdirAll(filepath.Dir(filepath.Join(dir, name)), 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	if out, err := exec.CommandContext(t.Context(), "mpicc.mpich", "-o", dir+"/run/app", dir+"/run/app.c").CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	want, _ := filepath.EvalSymlinks(hydra)
	p := Process{Dir: dir, Environ: []string{"PATH=" + dir + "/other"}}
	for _, c := range [][2][]string{
		{{"-wd", "run", "-c", "2", "./app"}, {"-wdir", "run", "-n", "2", "./app"}},
		{{"--app", dir + "/programs"}, {"-configfile", dir + "/programs"}},
		{{"-H", "localhost:2", "--label", "run/app"}, {"-hosts", "localhost:2", "-l", "run/app"}},
	} {
		argv, err := p.launcherLine(t.Context(), c[0])
		if err != nil {
			t.Fatal(err)
		}
		if got, _ := filepath.EvalSymlinks(argv[0]); got != want || !slices.Equal(argv[1:], c[1]) {
			t.Errorf("%q becomes %q", c[0], argv)
		}
	}
}

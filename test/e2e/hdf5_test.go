package e2e

import (
	"bytes"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/lampause/lampause/test/progtest"
	"github.com/lampause/lampause/test/tier"
)

// Two ranks on two nodes write one HDF5 file through MPI-IO, and one of the nodes loses its
// power: the file is that of an undisturbed run.
func TestFileOfAllRanks(t *testing.T) {
	tier.Site(t)
	flags, err := exec.CommandContext(t.Context(), "pkg-config", "--cflags", "--libs", "hdf5-mpich").Output()
	if err != nil {
		t.Skip("needs HDF5 with MPI-IO: apt-get install libhdf5-mpich-dev pkg-config")
	}
	asOneUser(t, func(t *testing.T, u user) {
		c := boot(t, u, 2, 1)
		program := filepath.Join(c.bins, "hdf5")
		if err := progtest.BuildMPI(t.Context(), ".", program, append([]string{"-O1", "testdata/hdf5.c"}, strings.Fields(string(flags))...)...); err != nil {
			t.Fatal(err)
		}
		dir := filepath.Join(c.dir, "work")
		c.must("/bin/mkdir", dir)
		want := c.undisturbed(2, program, c.dir+"/undisturbed.h5", "100", "0", "500")
		r := c.start(2*time.Minute, "-n", "2", "-ppn", "1", "--ckpt-interval", "500ms", "-wdir", dir, program, "out.h5", "100", "20000", "500")
		c.awaitEpoch(1, 1)
		c.must("lam", "fail", string(c.nodeOf(1, 1)))
		if code, out := r.wait(); code != 0 || out != want || c.job(1).Recoveries != 1 {
			t.Errorf("exit code %d, output %q, want %q\n%s", code, out, want, r.err.String())
		}
		a, err := os.ReadFile(c.dir + "/undisturbed.h5")
		if err != nil {
			t.Fatal(err)
		}
		if b, err := os.ReadFile(dir + "/out.h5"); err != nil || !bytes.Equal(a, b) {
			t.Errorf("another file than undisturbed: %d bytes, want %d; %v", len(b), len(a), err)
		}
		if strings.Contains(r.err.String(), "stays") {
			t.Errorf("mpirun says that something did not go back:\n%s", r.err.String())
		}
	})
}

package e2e

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/lampause/lampause/test/tier"
)

// The other tests run the programs that users get. Here daemons, supervisors and commands are built
// with the race detector, and take a job through checkpoints and the loss of both its nodes.
func TestDaemonsHaveNoDataRace(t *testing.T) {
	tier.Cluster(t)
	asOneUser(t, func(t *testing.T, u user) {
		c := prepare(t, u)
		c.bins = filepath.Join(c.dir, "bin")
		build := exec.CommandContext(t.Context(), "go", "build", "-race", "-trimpath", "-buildvcs=false", "-o", c.bins+"/", "./cmd/lam", "./cmd/lamd", "./cmd/mpirun")
		build.Dir, build.Env = "../..", append(os.Environ(), "CGO_ENABLED=1")
		if out, err := build.CombinedOutput(); err != nil {
			t.Fatalf("go build -race: %v\n%s", err, out)
		}
		// Reports go to files of their own: logs are lost with their nodes.
		reports := filepath.Join(c.dir, "race")
		c.env = append(c.env, "PATH="+c.bins+":"+os.Getenv("PATH"), "GORACE=atexit_sleep_ms=0 log_path="+reports)
		defer func() {
			names, _ := filepath.Glob(reports + ".*") // the pattern is valid
			for _, name := range names {
				report, err := os.ReadFile(name)
				t.Errorf("%s: %v\n%s", filepath.Base(name), err, report)
			}
		}()
		c.bootAgain(2, 1)
		c.surviveLossesOfMPICH(1, 0)
		c.must("lam", "halt")
	})
}

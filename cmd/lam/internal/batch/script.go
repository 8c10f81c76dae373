package batch

import (
	"context"
	"path/filepath"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/engine/sandbox"
)

// Script is a program that is the job's whole batch script.
type Script interface {
	// Install puts what the script needs into dir, which is the same in every run. It returns the command that
	// starts the script, and Around.Covers.
	Install(dir string, resumes bool) (argv []string, covers []sandbox.Bind, err error)
	// Requeued reports whether the script that is installed in dir has requeued its own job.
	Requeued(dir string) bool
	// Warning returns the signal that the job gets before its time limit; 0 for none.
	Warning() (sig unix.Signal, before time.Duration)
}

func (s *Step) scriptDir() string { return filepath.Join(s.Dir, "files") }

// installScript prepares this run of a Script.
func (c *carrier) installScript(_ context.Context) error {
	if c.Script == nil {
		return nil
	}
	epochs, err := c.step.Newest()
	if err == nil {
		c.Program.Argv, c.covers, err = c.Script.Install(c.step.scriptDir(), len(epochs) > 0)
	}
	return err
}

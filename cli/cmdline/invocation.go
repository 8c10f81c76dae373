// Package cmdline is what the commands of lam share, those for a cluster and those for batch jobs: the
// settings, the printing of results, and errors with exit codes.
package cmdline

import (
	"io"
	"os"

	"github.com/lampause/lampause/cli/cmdline/progress"
	"github.com/lampause/lampause/internal/api/control"
	"github.com/lampause/lampause/internal/base/version"
	"github.com/lampause/lampause/mpirun"
)

// Invocation is the surroundings of one command line.
type Invocation struct {
	Stdin io.Reader
	Output
	Settings
}

// FromProcess returns the streams, the environment and the configuration files of this process.
// Colours are used on a terminal unless NO_COLOR is set (no-color.org).
func FromProcess() Invocation {
	return Invocation{
		Stdin: os.Stdin,
		Output: Output{
			Stdout: os.Stdout, Stderr: os.Stderr, Format: FormatTable,
			Terminal: IsTerminal(os.Stdout),
			Color:    IsTerminal(os.Stdout) && os.Getenv("NO_COLOR") == "" && os.Getenv("TERM") != "dumb",
			line:     progress.On(os.Stderr, os.Getenv("TERM")),
		},
		Settings: loadSettings(),
	}
}

// IsTerminal reports whether f is a character device, as terminals are.
func IsTerminal(f *os.File) bool {
	fi, err := f.Stat()
	return err == nil && fi.Mode()&os.ModeCharDevice != 0
}

// Client returns a client of the cluster in the runtime directory. While the cluster has no leader, its
// listings may be stale, and say so.
func (in *Invocation) Client() (*control.Client, error) {
	d, err := in.Dirs()
	if err != nil {
		return nil, err
	}
	c := d.Client()
	c.Old, c.Notice = true, func(text string) { in.Note("%s", text) }
	return c, nil
}

// Process is this process as mpirun sees it. Signals go to the job from now
// on; release ends that.
func (in *Invocation) Process(name string) (p mpirun.Process, release func(), err error) {
	p, release, err = mpirun.OSProcess(name)
	if err != nil {
		return p, nil, err
	}
	p.Stdin, p.Stdout, p.Stderr = in.Stdin, in.Stdout, in.Stderr
	p.Version = version.Build().String()
	if p.Dirs, err = in.Dirs(); err != nil {
		release()
		return p, nil, err
	}
	return p, release, nil
}

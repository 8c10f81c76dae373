package slurmjob

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/lampause/lampause/batch/internal/step/options"
)

// Command is a command line of lam srun.
type Command struct {
	Options []options.Given // srun's own, and those of the site's plugins
	Own     []string        // those of lam
	Program []string        // with its arguments
	Tasks   int             // -n, 0 when it was not given
	CPUs    int             // -c, likewise
	Nodes   string          // -N, empty when it was not given
	PerNode int             // --ntasks-per-node, 0 when it was not given
}

// ownOptions are those of lam, besides all that begin with --lam- and take a value.
var ownOptions = []options.Syntax{
	"files=", "files-dir=", "files-exempt=", "files-aside-limit=", "keep-changed?", "preflight?", "set-aside-changed?", "start-afresh?", "lam-quiet?",
}

// ParseSrun finds the program in a command line of lam srun. Unknown long options are taken to have a value.
//
// Expected errors: a missing program; a malformed option, by name.
func ParseSrun(args []string) (c Command, err error) {
	var given []options.Given
	var unknown options.UnknownError
	for extra := slices.Clone(ownOptions); ; extra = append(extra, options.Syntax(unknown+"=")) {
		given, c.Program, err = options.Getopt(args, options.Known(), extra...)
		if !errors.As(err, &unknown) || slices.Contains(extra, options.Syntax(unknown+"=")) {
			break
		}
	}
	if err != nil {
		return c, err
	}
	counts := map[string]*int{"ntasks": &c.Tasks, "cpus-per-task": &c.CPUs, "ntasks-per-node": &c.PerNode, "tasks-per-node": &c.PerNode}
	for _, g := range given {
		if strings.HasPrefix(g.Name, "lam-") || slices.ContainsFunc(ownOptions, func(s options.Syntax) bool { return s.Name() == g.Name }) {
			c.Own = append(c.Own, g.Words...)
			continue
		}
		if count := counts[g.Name]; count != nil {
			if *count, err = strconv.Atoi(g.Value); err != nil || *count < 1 {
				return c, fmt.Errorf("option --%s: %q is not a positive number", g.Name, g.Value)
			}
		}
		if c.Options = append(c.Options, g); g.Name == "nodes" {
			c.Nodes = g.Value
		}
	}
	if len(c.Program) == 0 {
		return c, errors.New("the program is missing")
	}
	return c, nil
}

// Words returns the options of srun whose names keep accepts, or all if it is nil.
func (c Command) Words(keep func(name string) bool) (words []string) {
	for _, g := range c.Options {
		if keep == nil || keep(g.Name) {
			words = append(words, g.Word())
		}
	}
	return words
}

// Dir returns the absolute path of --chdir, "" unless it exists.
func (c Command) Dir() (dir string) {
	for _, g := range c.Options {
		if g.Name == "chdir" {
			dir, _ = filepath.Abs(g.Value) // "" if the working directory is gone
		}
	}
	if _, err := os.Stat(dir); err != nil {
		return ""
	}
	return dir
}

package mpirun

import (
	"bytes"
	"slices"
	"strings"

	"github.com/lampause/lampause/internal/base/statefile"
	"github.com/lampause/lampause/internal/base/usertext"
	"github.com/lampause/lampause/job"
)

const maxAppFile = 16 * usertext.MiB

// readPrograms returns the command line that the file of -configfile stands for.
//
// Expected errors: *apierror.Error with job.ExitConfig; with job.ExitUsage if it names no program.
func readPrograms(path string) ([]string, error) {
	text, err := usertext.ReadFile(path, maxAppFile)
	if err != nil {
		return nil, fail(job.ExitConfig, "-configfile: %w", err)
	}
	args := programsIn(text)
	if len(args) == 0 {
		return nil, fail(job.ExitUsage, "-configfile: %s names no program; write one on each line, as in \"-n 4 ./a.out\"", path)
	}
	return args, nil
}

// programsIn joins lines, each a program with its options in front. A word that begins
// with # begins a comment. Quotes mean nothing, as for hydra and Open MPI.
func programsIn(text string) (args []string) {
	for line := range strings.Lines(text) {
		words := strings.Fields(line)
		if i := slices.IndexFunc(words, func(w string) bool { return w[0] == '#' }); i >= 0 {
			words = words[:i]
		}
		if len(words) == 0 {
			continue
		}
		if len(args) > 0 && args[len(args)-1] != ":" {
			args = append(args, ":")
		}
		args = append(args, words...)
	}
	if len(args) > 0 && args[len(args)-1] == ":" {
		args = args[:len(args)-1]
	}
	return args
}

// launcherCanRead reports whether an app file has only the spaces and line ends that
// hydra and Open MPI know. They would make the others part of an argument.
func launcherCanRead(path string) bool {
	raw, err := statefile.Read(path, maxAppFile) // a pipe has been read already
	if err != nil {
		return false
	}
	text, err := usertext.Read(bytes.NewReader(raw), maxAppFile)
	return err == nil && string(raw) == text && !strings.Contains(text, "\u00a0")
}

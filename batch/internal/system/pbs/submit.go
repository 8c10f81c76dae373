package pbs

import (
	"context"
	"errors"
	"regexp"
	"slices"
	"strings"

	"github.com/lampause/lampause/batch/internal/system"
)

// bareLetters are the options of qsub that take no value. Source: qsub(1B) of OpenPBS 23.06, and Torque's -n and -x.
const bareLetters = "fhIVXzGnx"

// CountValues implements system.Scheduler.
func (Scheduler) CountValues(args []string) int {
	if len(strings.TrimLeft(args[0][1:], bareLetters)) == 1 {
		return 1
	}
	return 0
}

// FindScript implements system.Scheduler.
func (Scheduler) FindScript(options system.Options, operands []string) (system.Source, error) {
	for _, o := range options {
		if bare := strings.TrimSuffix(o[0], strings.TrimLeft(o[0][1:], bareLetters)); strings.Contains(bare, "I") {
			return system.Source{}, system.ErrInteractive
		}
	}
	switch {
	case len(operands) > 1 && operands[0] == "--":
		return system.Source{Command: "exec " + system.ShellCommand(operands[1:]), Name: "STDIN"}, nil
	case len(operands) > 1:
		return system.Source{}, errors.New("PBS passes no arguments to a script: put the options before it, and pass values with -v")
	case len(operands) == 0 || operands[0] == "-" || operands[0] == "--":
		return system.Source{Name: "STDIN"}, nil
	}
	return system.Source{Path: operands[0]}, nil
}

// Submit implements system.Scheduler. The server heeds tolerate_node_failures only at submission.
func (Scheduler) Submit(s system.Submission, _ string) system.SubmitCall {
	own := system.Options{{"-r", "y"}} // after the death of the script's node
	if s.Spares {
		own = append(own, []string{"-W", "tolerate_node_failures=all"})
	}
	own = slices.DeleteFunc(own, func(o []string) bool {
		return slices.ContainsFunc(s.Options, func(given []string) bool { return slices.Equal(o, given) })
	})
	return system.SubmitCall{Options: slices.Concat(own, s.Options)}
}

var acceptedLine = regexp.MustCompile(`(?m)^(\d+(?:\[\])?\.\S+)\n`)

// Accepted implements system.Scheduler.
func (Scheduler) Accepted(_ context.Context, _ *system.Client, output, _ string) system.Accepted {
	if m := acceptedLine.FindStringSubmatch(output); m != nil {
		return system.NewAccepted(system.JobID(m[1]), system.PBSIdentity(m[1]))
	}
	return system.Accepted{}
}

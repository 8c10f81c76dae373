package mpirun

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/api/config"
	"github.com/lampause/lampause/internal/base/usertext/nearest"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/mpi/mpilib"
)

// fail returns an error that carries mpirun's exit status.
func fail(exit int, format string, args ...any) error {
	return apierror.New(apierror.Refused, format, args...).WithExit(exit)
}

// parse reads the flags in front of the program, and where a ":" follows, those of the next program. set
// gives defaults for the flags that have an environment variable.
//
// Expected errors: *apierror.Error with job.ExitUsage; with job.ExitConfig for a preset.
func parse(args []string, set *config.Settings) (options, error) {
	flags := table()
	o, err := preset(flags, set)
	if err != nil {
		return o, err
	}
	rest, several, err := parseFirst(&o, flags, args)
	if err != nil {
		return o, err
	}
	each := slices.DeleteFunc(slices.Clone(flags), func(f option) bool { return !f.each })
	for several {
		var first []string
		first, rest, several = mpilib.CutSegment(rest)
		next := options{program: o.program}
		next.ranks, next.own, next.words = 1, nil, nil
		next.exports = slices.Clone(o.exports)
		if err := parseProgram(&next, each, first); err != nil {
			return o, inFront(err, flags)
		}
		if len(next.words) == 0 {
			return o, fail(job.ExitUsage, "no program after \":\": mpirun [OPTIONS] PROGRAM [ARGUMENTS] : [OPTIONS] PROGRAM [ARGUMENTS]")
		}
		o.more = append(o.more, next.program)
	}
	return o, check(&o)
}

// parseFirst reads the first program and returns the words of the others, which may
// all be in a file.
func parseFirst(o *options, flags []option, args []string) (rest []string, several bool, err error) {
	first, rest, several := mpilib.CutSegment(args)
	if err := parseProgram(o, flags, first); err != nil || o.configFile == "" {
		return rest, several, err
	}
	if len(o.words) > 0 || several {
		return nil, false, fail(job.ExitUsage, "-configfile: the programs are those in %s: leave out the others", o.configFile)
	}
	if args, err = readPrograms(o.configFile); err != nil {
		return nil, false, err
	}
	first, rest, several = mpilib.CutSegment(args)
	return rest, several, parseProgram(o, flags, first)
}

// preset returns the options of an empty command line.
//
// Expected errors: *apierror.Error with job.ExitConfig.
func preset(flags []option, set *config.Settings) (options, error) {
	o := defaults()
	for _, f := range flags {
		if f.env == "" || set.Get(f.env) == "" {
			continue
		}
		if err := f.set(&o, []string{set.Get(f.env)}); err != nil {
			return o, fail(job.ExitConfig, "%s: %w", set.Source(f.env), err)
		}
	}
	o.onFailureSet = set.Get("LAM_ON_FAILURE") != ""
	return o, nil
}

// unknownError reports an unknown flag.
type unknownError struct{ written, name, near string }

// Error implements error.
func (e *unknownError) Error() string {
	if e.near == "" {
		return fmt.Sprintf("unknown option %s; mpirun --help lists the options", e.written)
	}
	return fmt.Sprintf("unknown option %s: did you mean %s? mpirun --help lists the options", e.written, dashed(e.near))
}

// inFront rewords the error for a known flag that applies to the whole job but comes after the
// first program.
func inFront(err error, flags []option) error {
	var no *unknownError
	if errors.As(err, &no) && slices.ContainsFunc(flags, func(f option) bool { return slices.Contains(f.names, no.name) }) {
		return fail(job.ExitUsage, "%s: holds for the whole job: write it in front of the first program", no.written)
	}
	return err
}

// parseProgram reads the flags of one program, and the program.
func parseProgram(o *options, flags []option, args []string) error {
	for mpilib.StartsWithOption(args) {
		rest, err := parseFlag(o, flags, args)
		if err != nil {
			return fail(job.ExitUsage, "%w", err)
		}
		args = rest
	}
	o.words = trimDashes(args)
	return nil
}

// trimDashes removes the "--" that may stand between options and program.
func trimDashes(args []string) []string {
	if len(args) > 0 && args[0] == "--" {
		return args[1:]
	}
	return args
}

// check finds errors that no single flag shows.
func check(o *options) error {
	switch {
	case o.help || o.version:
		return nil
	case len(o.words) == 0:
		return errNoProgram()
	case o.hostList != "" && o.hostFile != "":
		return fail(job.ExitUsage, "both -host and -hostfile: give one of them")
	}
	return nil
}

func errNoProgram() error {
	return fail(job.ExitUsage, "no program given: mpirun [OPTIONS] PROGRAM [ARGUMENTS]; mpirun --help lists the options")
}

// parseFlag applies args[0] and returns what follows it and its values.
func parseFlag(o *options, flags []option, args []string) ([]string, error) {
	w, rest := mpilib.CutOption(args, anyValues)
	written, name := args[0], w.Name
	at := slices.IndexFunc(flags, func(f option) bool { return slices.Contains(f.names, name) })
	if at < 0 {
		return nil, unknown(written, name, flags)
	}
	f := flags[at]
	switch _, _, setsVariable := w.Variable(); {
	case strings.Contains(written, "=") && len(f.values) != 1:
		return nil, fmt.Errorf("%s: takes %d values, without \"=\"", written, len(f.values))
	case len(w.Values) < len(f.values) && !setsVariable:
		return nil, fmt.Errorf("%s: missing %s", written, f.values[len(w.Values)])
	}
	if err := f.set(o, w.Values); err != nil {
		return nil, fmt.Errorf("%s: %w", dashed(name), err)
	}
	return rest, nil
}

// dashed writes a flag the way people do: one dash for short names.
func dashed(name string) string {
	if len(name) <= 4 {
		return "-" + name
	}
	return "--" + name
}

// unknown builds the error for an unknown flag, and suggests the nearest known one.
func unknown(written, name string, flags []option) error {
	var names []string
	for _, f := range flags {
		if f.help != "" {
			names = append(names, f.names...)
		}
	}
	return &unknownError{written, name, nearest.Word(name, names)}
}

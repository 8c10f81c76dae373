package mpirun

import (
	"cmp"
	"context"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/lampause/lampause/internal/api/config"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/mpi/mpilib"
	"github.com/lampause/lampause/mpi/rankenv"
)

// launched is a command line for a launcher that runs inside the job. It is passed on as the user
// wrote it, except for lampause's own options and for the hosts and their interfaces, which are the
// job's pods by then.
type launched struct {
	options // those of lampause
	by      launcher
	args    []string // for the launcher
	slots   int      // processes that are asked for; 0: one for each slot there is

	fileArgs [2]int // the range of args that names the app file
}

// parseLaunched sorts the words of a command line.
//
// Expected errors: as parse.
func parseLaunched(by launcher, args []string, set *config.Settings) (l launched, err error) {
	ours := slices.Concat(lamOptions(), hostOptions(), retiredOptions())
	l.by = by
	if l.options, err = preset(ours, set); err != nil {
		return l, err
	}
	err = l.takePrograms(args, ours, true)
	return l, err
}

// takePrograms parses programs with their options. With first, lampause's options may precede them.
func (l *launched) takePrograms(args []string, ours []option, first bool) (err error) {
	for several := true; several; first = false {
		var part []string
		part, args, several = mpilib.CutSegment(args)
		if part, err = l.takeOptions(part, ours, first); err != nil {
			return err
		}
		switch {
		case first && l.configFile != "":
			return l.takeFile(ours)
		case len(part) == 0:
			return errNoProgram()
		case l.words == nil:
			l.words = part
		case l.slots == 0:
			return fail(job.ExitUsage, "several programs: say with -n how many processes of each")
		}
		l.args = append(l.args, part...)
		if several {
			l.args = append(l.args, ":")
		}
	}
	return nil
}

// takeFile extracts what the job needs from a file of programs. The launcher reads that
// file itself if it can, and otherwise gets the programs on its command line.
func (l *launched) takeFile(ours []option) error {
	args, err := readPrograms(l.configFile)
	if err != nil {
		return err
	}
	given := l.args
	err = l.takePrograms(args, ours, false)
	if launcherCanRead(l.configFile) {
		l.args = given
	} else {
		l.args = slices.Delete(l.args, l.fileArgs[0], l.fileArgs[1])
	}
	return err
}

// takeOptions takes the options in front of a program and returns the program.
func (l *launched) takeOptions(args []string, ours []option, first bool) ([]string, error) {
	for mpilib.StartsWithOption(args) {
		w, rest := mpilib.CutOption(args, mpilib.ValueCount)
		if !isOurs(w, ours) {
			if own := l.by.calls[w.Name]; own != "" {
				w.Words = append([]string{own}, w.Values...)
			}
			if err := l.note(w); err != nil {
				return nil, err
			}
			l.args, args = append(l.args, withPodInterface(w)...), rest
			continue
		}
		if !first {
			return nil, fail(job.ExitUsage, "%s: holds for the whole job: write it in front of the first program", args[0])
		}
		rest, err := parseFlag(&l.options, ours, args)
		if err != nil {
			return nil, fail(job.ExitUsage, "%w", err)
		}
		args = rest
	}
	return trimDashes(args), nil
}

// withPodInterface returns the words of an option, with the pods' network interface in place of the hosts'.
func withPodInterface(w mpilib.Option) []string {
	if w.Name == "iface" && len(w.Values) == 1 {
		return []string{"-iface", rankenv.PodLink}
	}
	if strings.HasSuffix(w.Name, "mca") && len(w.Values) == 2 {
		if value, ok := rankenv.PodInterfaces(w.Values[0]); ok {
			return []string{w.Words[0], w.Values[0], value}
		}
	}
	return w.Words
}

// isOurs reports whether an option is lampause's. Open MPI 5 has --output with other
// words.
func isOurs(w mpilib.Option, ours []option) bool {
	if w.Name == "output" && len(w.Values) == 1 && w.Values[0] != job.OutputLive && w.Values[0] != job.OutputCommitted {
		return false
	}
	return slices.ContainsFunc(ours, func(o option) bool { return slices.Contains(o.names, w.Name) })
}

// note records the launcher options that determine which nodes the job needs and where the first
// program is.
func (l *launched) note(w mpilib.Option) (err error) {
	value := strings.Join(w.Values, " ")
	count := func() int {
		n, e := number(value, "processes", 1, job.MaxRanks)
		if e != nil {
			err = fail(job.ExitUsage, "%s: %w", dashed(w.Name), e)
		}
		return n
	}
	switch w.Name {
	case "n", "np", "c":
		l.slots += count()
	case "N", "npernode", "ppn":
		l.ppn = count()
	case "q", "quiet":
		l.quiet = true
	case "configfile", "app":
		l.configFile, l.fileArgs = value, [2]int{len(l.args), len(l.args) + len(w.Words)}
	case "wdir", "wd":
		if l.words == nil {
			l.dir = value
		}
	case "pernode":
		l.ppn = 1
	case "bynode":
		l.mapBy = job.MapByNode
	case "oversubscribe":
		l.oversubscr = true
	case "map-by":
		by, more, _ := strings.Cut(value, ":")
		l.oversubscr = l.oversubscr || strings.Contains(strings.ToUpper(more), "OVERSUBSCRIBE")
		if n, per, _ := strings.Cut(more, ":"); by == "ppr" && strings.HasPrefix(per, "node") {
			l.ppn, _ = strconv.Atoi(n) // not a number: the launcher complains
		}
		if by == "node" {
			l.mapBy = job.MapByNode
		}
	}
	return err
}

// spec makes the job of the command line.
//
// Expected errors: as buildSpec.
func (l *launched) spec(ctx context.Context, environ []string, dir string) (job.Spec, error) {
	env := setenv(environment(program{}, environ), "PWD", dir)
	path, err := lookUp(l.words[0], from(dir, l.dir), getenv(env, "PATH"))
	if err != nil {
		return job.Spec{}, err
	}
	if err := l.findSubstitute(environ, dir); err != nil {
		return job.Spec{}, err
	}
	if env, err = withSubstitute(l.substitute, slices.Concat([]string{path}, l.args), from(dir, l.dir), env); err != nil {
		return job.Spec{}, err
	}
	search := getenv(env, "LD_LIBRARY_PATH")
	if err := cmp.Or(l.by.suits(path, search), l.suitsFabric(path, env)); err != nil {
		return job.Spec{}, err
	}
	with, err := l.by.find(ctx, path, search)
	if err != nil {
		return job.Spec{}, err
	}
	hosts, err := l.readHosts(environ)
	if err != nil {
		return job.Spec{}, err
	}
	if l.name == "" {
		l.name = nameAfter(path)
	}
	if l.fabric != "" {
		l.args = keepPreloaded(l.args)
	}
	if l.substitute != "" {
		l.args = amend(l.args, "LD_LIBRARY_PATH", rankenv.SearchStubs)
	}
	env = append(env, rankenv.FromFiles(env, with)...)
	spec := l.options.spec(job.Program{Ranks: 1, Argv: append([]string{with}, l.args...), Env: env, Dir: dir}, hosts)
	spec.Launcher, spec.Slots = l.by.kind, l.slots
	return spec, nil
}

// alone makes a job of a program that is its own launcher: it runs on the first of as
// many nodes as the ranks of spec would need, and reaches the others with ssh. spec was built from
// o.
//
// Expected errors: *apierror.Error with job.ExitUsage.
func alone(o options, spec job.Spec) (job.Spec, error) {
	if len(spec.More) > 0 {
		return spec, fail(job.ExitUsage, "--launcher none runs one program: %s has to start the others, with ssh", filepath.Base(spec.Argv[0]))
	}
	spec.Launcher, spec.Slots, spec.Ranks = job.LauncherNone, spec.Ranks, 1
	spec.Env = slices.Concat(spec.Env, rankenv.FromFiles(spec.Env, spec.Argv[0]))
	if o.everywhere() {
		spec.Slots = 0 // suit fills it in from the nodes
	}
	return spec, nil
}

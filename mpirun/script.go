package mpirun

import (
	"cmp"
	"context"
	"os"
	"slices"
	"strings"
	"syscall"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/mpi/mpilib"
	"github.com/lampause/lampause/mpi/rankenv"
)

// inScript reports whether this process is part of a protected program, whose checkpoint has to hold the ranks.
func (p Process) inScript() bool {
	return p.Become != nil && (getenv(p.Environ, rankenv.ScriptVariable) == "1" || getenv(p.Environ, rankenv.SrunVariable) == "1" || belowBatch())
}

// belowBatch reports whether this process is in the pid namespace of lam batch or lam proc run. No variable can
// tell, as the jobs that are submitted from there inherit it.
func belowBatch() bool {
	line, _ := os.ReadFile("/proc/1/cmdline") // the host's init may be hidden
	return strings.HasSuffix(string(line), "\x00proc\x00init\x00")
}

// becomeLauncher replaces this process by the launcher of the program's MPI. It returns only an error.
func (p Process) becomeLauncher(ctx context.Context, args []string) error {
	argv, err := p.launcherLine(ctx, args)
	if err != nil {
		return err
	}
	env, err := withSubstitute(mpilib.Substitute(rankenv.MPILibraryOf(p.Environ)), argv[1:], p.Dir, p.launcherEnv())
	if err != nil {
		return err
	}
	return fail(job.ExitUsage, "start %s: %w", argv[0], syscall.Exec(argv[0], argv, env))
}

// launcherEnv has Open MPI accept what this mpirun does: root and, outside of Slurm, more ranks than cores.
func (p Process) launcherEnv() []string {
	defaults := []string{"OMPI_ALLOW_RUN_AS_ROOT=1", "OMPI_ALLOW_RUN_AS_ROOT_CONFIRM=1"}
	if getenv(p.Environ, "SLURM_JOB_ID") == "" {
		defaults = append(defaults, "OMPI_MCA_rmaps_base_oversubscribe=1", "PRTE_MCA_rmaps_default_mapping_policy=:oversubscribe")
	}
	return slices.Concat(p.Environ, slices.DeleteFunc(defaults, func(entry string) bool {
		name, _, _ := strings.Cut(entry, "=")
		return getenv(p.Environ, name) != ""
	}))
}

// launcherLine returns the command line for an MPI's own launcher, without lampause's options. For a
// program of unknown make that is the launcher which this mpirun hides.
func (p Process) launcherLine(ctx context.Context, args []string) (argv []string, err error) {
	l, err := p.sortLine(ctx, args)
	if err != nil {
		return nil, err
	}
	by, with := launcher{}, mpilib.Shadowed(getenv(p.Environ, "PATH"))
	if i := slices.IndexFunc(launchers(), func(k launcher) bool { return k.kind == l.kind }); i >= 0 {
		by = launchers()[i]
		with, err = by.find(ctx, l.program, getenv(p.Environ, "LD_LIBRARY_PATH"))
	} else if with == "" {
		err = fail(job.ExitUsage, "without a cluster, mpirun needs the launcher of an MPI in PATH: load its module, or use srun")
	}
	argv = []string{with}
	for _, w := range l.flags {
		argv = append(argv, by.spell(w)...)
	}
	return append(argv, l.rest...), err
}

// sortedLine is a command line without lampause's options.
type sortedLine struct {
	flags   []mpilib.Option
	rest    []string // from the first program on
	kind    string   // of the launcher; "" if it is not known
	program string   // the file that shows it, if any
}

func (p Process) sortLine(ctx context.Context, args []string) (l sortedLine, _ error) {
	said := p.Presets.Get("LAM_LAUNCHER")
	l.kind = p.launcherFor(ctx, args, said)
	dir, inFile := p.Dir, []string(nil)
	for mpilib.StartsWithOption(args) {
		var w mpilib.Option
		if w, args = mpilib.CutOption(args, anyValues); !isOurs(w, append(lamOptions(), retiredOptions()...)) {
			l.flags = append(l.flags, w)
		} else if err := cmp.Or(p.checkScriptFabric(w), p.checkScriptLibrary(w)); err != nil {
			return l, err
		}
		switch value := strings.Join(w.Values, " "); w.Name {
		case launcherOption:
			said = value
		case "wdir", "wd":
			dir = from(p.Dir, value)
		case "configfile", "app":
			inFile, _ = readPrograms(value) // the launcher reports the error
		}
	}
	l.rest = trimDashes(args)
	if said == launcherPMI {
		l.kind = job.LauncherHydra
	}
	search := getenv(p.Environ, "LD_LIBRARY_PATH")
	for _, word := range slices.Concat(l.rest, inFile) { // it may follow a wrapper
		switch file, _ := lookUp(word, dir, getenv(p.Environ, "PATH")); {
		case mpilib.File(file, search) != "":
			l.program, l.kind = file, job.LauncherOpenMPI
		case mpilib.MPICH(file, search) != "":
			l.program, l.kind = file, job.LauncherHydra
		default:
			continue
		}
		break
	}
	return l, nil
}

// spell returns an option of this mpirun in the launcher's words.
func (l launcher) spell(w mpilib.Option) []string {
	if own := l.calls[w.Name]; own != "" {
		return append([]string{own}, w.Values...)
	}
	if l.kind != job.LauncherHydra {
		return w.Words
	}
	switch w.Name {
	case "x":
		if name, value, assigns := strings.Cut(strings.Join(w.Values, ""), "="); assigns {
			return []string{"-genv", name, value}
		}
		return nil // hydra passes on every variable
	case "oversubscribe", "allow-run-as-root", "q", "quiet":
		return nil
	case "pernode":
		return []string{"-ppn", "1"}
	}
	for own, ours := range map[string]string{
		"-n": "c", "-ppn": "N npernode perhost", "-hosts": "H host", "-f": "hostfile default-hostfile", "-wdir": "wd", "-configfile": "app", "-l": "label",
	} {
		if slices.Contains(strings.Fields(ours), w.Name) {
			return append([]string{own}, w.Values...)
		}
	}
	return w.Words
}

package mpirun

import (
	"context"
	"slices"
	"strings"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/mpi/mpilib"
	"github.com/lampause/lampause/mpi/mpilib/mpich"
)

// launcher is an MPI's own launcher, which runs inside the job.
type launcher struct {
	kind  string            // job.Launcher*
	calls map[string]string // its own names for options that all other launchers name differently
}

// launchers lists the supported launchers.
func launchers() []launcher {
	return []launcher{
		{kind: job.LauncherOpenMPI, calls: map[string]string{"ppn": "-N", "configfile": "--app"}},
		{kind: job.LauncherHydra},
	}
}

// find returns the path of the launcher for a program.
//
// Expected errors: *apierror.Error with job.ExitUsage when there is none.
func (l launcher) find(ctx context.Context, program, search string) (path string, err error) {
	if l.kind == job.LauncherHydra {
		path, err = mpich.Launcher(ctx)
	} else {
		path, err = mpilib.Launcher(program, search)
	}
	if err != nil {
		return "", fail(job.ExitUsage, "%w", err)
	}
	return path, nil
}

// suits refuses a program of another MPI: each of its ranks would be rank 0 of 1, and end
// with 0.
//
// Expected errors: *apierror.Error with job.ExitUsage.
func (l launcher) suits(program, search string) error {
	other := mpilib.File(program, search)
	if l.kind == job.LauncherOpenMPI {
		other = mpilib.MPICH(program, search)
	}
	if other == "" {
		return nil
	}
	return fail(job.ExitUsage, "program %s: built with another MPI (%s) than --launcher %s starts: every rank would be rank 0 of 1; leave --launcher out", program, other, l.kind)
}

// anyValues returns how many words follow an option of lampause or of any launcher.
func anyValues(name string) (n int, known bool) {
	ours := table()
	if i := slices.IndexFunc(ours, func(o option) bool { return slices.Contains(o.names, name) }); i >= 0 {
		return len(ours[i].values), true
	}
	return mpilib.ValueCount(name)
}

// launcherFor returns the launcher for the program of a command line, as a value of
// job.Spec.Launcher. It is what --launcher says, else what the program was built for. The options
// in front of the program may be those of any launcher. One of them may name the file that has the
// program.
func (p Process) launcherFor(ctx context.Context, args []string, preset string) string {
	said, dir, file := preset, p.Dir, ""
	for mpilib.StartsWithOption(args) {
		var w mpilib.Option
		w, args = mpilib.CutOption(args, anyValues)
		switch value := strings.Join(w.Values, " "); w.Name {
		case launcherOption:
			said = value
		case "wdir", "wd":
			dir = from(p.Dir, value)
		case "configfile", "app":
			if file == "" { // such files do not nest
				inside, _ := readPrograms(value) // the real parser reports the error
				args, file = slices.Concat(args, inside), value
			}
		}
	}
	args = trimDashes(args)
	switch {
	case slices.Contains([]string{job.LauncherOpenMPI, job.LauncherHydra, job.LauncherNone}, said):
		return said
	case said == launcherPMI || len(args) == 0:
		return ""
	}
	path, err := lookUp(args[0], dir, getenv(p.Environ, "PATH"))
	if err != nil {
		return "" // likewise
	}
	if script := mpilib.Python(ctx, path, p.Environ); script != "" {
		path = script
	}
	if mpilib.File(path, getenv(p.Environ, "LD_LIBRARY_PATH")) != "" {
		return job.LauncherOpenMPI
	}
	return ""
}

// Values of --launcher besides those of job.Spec.
const (
	launcherOption = "launcher"
	launcherAuto   = "auto"
	launcherPMI    = "pmi"
)

package mpirun

import (
	"context"
	"slices"
	"strings"

	"github.com/lampause/lampause/internal/mpilib"
	"github.com/lampause/lampause/internal/mpilib/mpich"
	"github.com/lampause/lampause/job"
)

// launcher is what mpirun knows of a launcher that runs inside the job: it has to find
// the program in a command line whose other words are that launcher's.
type launcher struct {
	kind     string            // job.Launcher*
	one, two string            // options with one value and with two; all others are single words
	calls    map[string]string // its own names for options that all other launchers name differently
}

// launchers lists the supported launchers. Source: orterun --help full, prterun --help, mpiexec.hydra
// --help.
func launchers() []launcher {
	return []launcher{
		{
			kind: job.LauncherOpenMPI,
			one: "am app bind-to c cartofile cf configfile cpu-list cpu-set cpus-per-proc cpus-per-rank debugger display exec-agent hnp " +
				"initial-errhandler launch-agent map-by max-restarts max-vm-size N n np npernode npersocket ompi-server output " +
				"output-filename path personality ppn ppr prefix preload-files rank-by rankfile report-events report-pid report-uri rf " +
				"runtime-options stdin timeout tune wd wdir with-ft x xml-file xterm",
			two:   "gmca mca omca pmixmca prtemca",
			calls: map[string]string{"ppn": "-N", "configfile": "--app"},
		},
		{
			kind: job.LauncherHydra,
			one: "bind-to bootstrap bootstrap-exec configfile demux envlist errfile-pattern genvlist gpus-per-proc iface launcher-exec localhost " +
				"map-by membind n nameserver np order-nodes outfile-pattern ppn prepend-pattern profile rmk topolib usize wdir",
			two: "env genv",
		},
	}
}

// values returns how many words follow an option.
func (l launcher) values(name string) int {
	switch {
	case slices.Contains(strings.Fields(l.one), name):
		return 1
	case slices.Contains(strings.Fields(l.two), name):
		return 2
	}
	return 0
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

// flagWord is an option as it stands in a command line, with its values.
type flagWord struct {
	name   string // without dashes and "=VALUE"
	values []string
	text   []string // as written
}

// cutFlag takes the first option of args; values tells how many words follow one.
func cutFlag(args []string, values func(name string) int) (w flagWord, rest []string) {
	name, value, joined := strings.Cut(strings.TrimLeft(args[0], "-"), "=")
	w = flagWord{name: name}
	n := 0
	if joined {
		w.values = []string{value}
	} else {
		n = min(follow(name, values(name), args[1:]), len(args)-1)
	}
	w.values = append(w.values, args[1:1+n]...)
	w.text = args[:1+n]
	return w, args[1+n:]
}

// isFlag reports whether a command line goes on with an option.
func isFlag(args []string) bool {
	return len(args) > 0 && strings.HasPrefix(args[0], "-") && args[0] != "-"
}

// anyValues returns how many words follow an option of lampause or of any launcher.
func anyValues(name string) (n int) {
	ours := table()
	if i := slices.IndexFunc(ours, func(o option) bool { return slices.Contains(o.names, name) }); i >= 0 {
		return len(ours[i].values)
	}
	for _, l := range launchers() {
		n = max(n, l.values(name))
	}
	return n
}

// launcherFor returns the launcher for the program of a command line, as a value of
// job.Spec.Launcher. It is what --launcher says, else what the program was built for. The options
// in front of the program may be those of any launcher. One of them may name the file that has the
// program.
func (p Process) launcherFor(ctx context.Context, args []string, preset string) string {
	said, dir, file := preset, p.Dir, ""
	for isFlag(args) && args[0] != "--" {
		var w flagWord
		w, args = cutFlag(args, anyValues)
		switch value := strings.Join(w.values, " "); w.name {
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
	if len(args) > 1 && args[0] == "--" {
		args = args[1:]
	}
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

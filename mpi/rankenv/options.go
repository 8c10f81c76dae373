package rankenv

import (
	"maps"
	"slices"

	"github.com/lampause/lampause/mpi/mpilib"
)

// OverruleOptions is Overrule for the command line of a launcher, whose options can select interfaces and transports
// as variables do. The programs and their arguments stay. The result is nil if nothing has to change, or if exe is
// no launcher.
func OverruleOptions(env []string, exe string, argv []string) []string {
	if !mpilib.IsLauncher(exe) && !isDaemon(exe) || len(argv) == 0 {
		return nil
	}
	v := parse(env)
	if v[linkVariable] == "" {
		return nil
	}
	var out []string
	if isDaemon(exe) {
		out = renameDaemonInterfaces(argv, v.target())
	} else {
		out = slices.Concat(argv[:1], mpilib.ReplaceOptions(argv[1:], v.overruleOption))
	}
	if slices.Equal(out, argv) {
		return nil
	}
	return out
}

// overruleOption returns the words of an option with the value that its variable would get; none if the variable
// would be removed.
func (v vars) overruleOption(o mpilib.Option) []string {
	key, value, ok := o.Variable()
	// Whoever names a component for windows may need it: ours have none under MPI_THREAD_MULTIPLE.
	if !ok || matches(key, oscVariable, "OMPI_MCA_mca_base_component_path") {
		return o.Words
	}
	with := maps.Clone(v)
	with[key] = value
	with.selectAgain(v.target())
	var words []string
	if value, kept := with[key]; kept {
		words = o.WithValue(value)
	}
	if chosen := with[siteProviderVariable]; chosen != v[siteProviderVariable] && key != siteProviderVariable {
		words = append(words, settingLike(o, siteProviderVariable, chosen)...)
	}
	return words
}

// settingLike returns an option that sets a variable for the same ranks as o does.
func settingLike(o mpilib.Option, name, value string) []string {
	if matches(o.Name, "env", "genv") {
		return []string{"-" + o.Name, name, value}
	}
	return []string{"-x", name + "=" + value}
}

const (
	oscVariable = "OMPI_MCA_osc"
	// namedOscVariable records the value that a launcher's option has for oscVariable. Open MPI passes variables with
	// this prefix to the ranks on all nodes.
	namedOscVariable = "OMPI_MCA_lampause_osc"
)

// keepNamedWindows lets the component for windows that a launcher's option names reach the ranks, which get it as a variable.
func (v vars) keepNamedWindows(given vars, exe string, argv []string) {
	if named := given[namedOscVariable]; named != "" && given[oscVariable] == named {
		v[oscVariable] = named
	}
	if !mpilib.IsLauncher(exe) || len(argv) == 0 {
		return
	}
	for _, o := range mpilib.Options(argv[1:]) {
		if key, value, ok := o.Variable(); ok && key == oscVariable {
			v[namedOscVariable] = value
		}
	}
}

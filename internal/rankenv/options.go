package rankenv

import (
	"maps"
	"slices"

	"github.com/lampause/lampause/internal/mpilib"
)

// OverruleOptions is Overrule for the command line of a launcher, whose options can select interfaces and transports
// as variables do. The programs and their arguments stay. The result is nil if nothing has to change, or if exe is
// no launcher.
func OverruleOptions(env []string, exe string, argv []string) []string {
	if !mpilib.IsLauncher(exe) || len(argv) == 0 {
		return nil
	}
	v := parse(env)
	if v[linkVariable] == "" {
		return nil
	}
	out := slices.Concat(argv[:1], mpilib.ReplaceOptions(argv[1:], v.overruleOption))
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
	if !ok || matches(key, "OMPI_MCA_osc", "OMPI_MCA_mca_base_component_path") {
		return o.Words
	}
	with := maps.Clone(v)
	with[key] = value
	with.selectAgain(v.target())
	if value, kept := with[key]; kept {
		return o.WithValue(value)
	}
	return nil
}

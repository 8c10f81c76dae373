package rankenv

import (
	"maps"
	"net/url"
	"slices"

	"github.com/lampause/lampause/mpi/mpilib"
)

// Make records in these variables what Overrule has to know.
const (
	linkVariable  = "LAMPAUSE_LINK" // Target.link
	agentVariable = "LAMPAUSE_SSH"  // Launcher.Agent, if there is a launcher
)

// overruledVariable lists what Overrule has changed, as a URL query: each name with its new and its old value.
const overruledVariable = "LAMPAUSE_OVERRULED"

// Overrule returns the environment for a program that a protected one executes with env. Since Make, a script
// may have loaded modules; their settings get the treatment that they would have got before. exe and argv are
// those of the new program. The result is nil if nothing has to change, or if env does not descend from Make.
//
// It reads files, so call it as the job's owner.
func Overrule(env []string, exe string, argv []string) []string {
	given := parse(env)
	if given[linkVariable] == "" {
		return nil
	}
	v, t := maps.Clone(given), given.target()
	if t.Pod {
		if launcher := launcherIn(exe, argv); launcher != "" {
			maps.Copy(v, parse(FromFiles(env, launcher)))
		}
		v.dropPMIChoice()
		v.drop("PMIX_MCA_ptl_base_if_*", "PMIX_MCA_ptl_tcp_if_*")
	} else {
		v.forkRanks()
	}
	// Whoever has started a rank under PMIx has chosen the protocol, as the srun stand-in does.
	if key := "MPIR_CVAR_PMI_VERSION"; given[key] != "" && given["PMIX_NAMESPACE"] != "" && !Launches(exe, argv) {
		v[key] = given[key]
	}
	if agent := v[agentVariable]; agent != "" {
		v.reachPods(agent)
	}
	v.selectAgain(t)
	v.keepNamedWindows(given, exe, argv)
	if given["LD_PRELOAD"] == "" && v["LD_PRELOAD"] != "" { // removed on purpose, as for a container
		delete(v, "LD_PRELOAD")
	}
	if maps.Equal(v, given) {
		return nil
	}
	v.recordChanges(given)
	return v.list(env)
}

// launcherIn returns the path of the MPI launcher that a command line runs, also behind a wrapper, or "".
func launcherIn(exe string, argv []string) string {
	for _, word := range slices.Concat([]string{exe}, argv) {
		if mpilib.IsLauncher(word) {
			return word
		}
	}
	return ""
}

// Launches reports whether a command line has a launcher, or is of its daemon. Without one, what is overruled depends only on the environment.
func Launches(exe string, argv []string) bool { return launcherIn(exe, argv) != "" || isDaemon(exe) }

func (v vars) recordChanges(given vars) {
	changes, _ := url.ParseQuery(given[overruledVariable]) // what can be read still counts
	for _, either := range []vars{given, v} {
		for key := range either {
			if v[key] != given[key] {
				changes[key] = []string{v[key], given[key]}
			}
		}
	}
	v[overruledVariable] = changes.Encode()
}

// Restore undoes Overrule, for a job that is to inherit the script's own settings.
func Restore(env map[string]string) {
	changes, _ := url.ParseQuery(env[overruledVariable]) // likewise
	delete(env, overruledVariable)
	for key, values := range changes {
		switch {
		case len(values) != 2 || env[key] != values[0]: // set again since
		case values[1] == "":
			delete(env, key)
		default:
			env[key] = values[1]
		}
	}
}

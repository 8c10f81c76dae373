// Package rankenv makes the environment of protected programs, on one node and in pods.
//
// A site's modules, its configuration files and Slurm point MPI libraries at the site's network adapters
// and at Slurm's way to start ranks. An open adapter cannot be checkpointed, ranks that Slurm starts are
// outside of the process tree, and a pod does not have its host's interfaces. Make overrules such settings
// and keeps all others. It sets transports even where the environment names none, because variables take
// precedence over configuration files and over the libraries' own detection of hardware. Overrule does the same
// for the modules that a protected script loads later.
package rankenv

import (
	"cmp"
	"maps"
	"path/filepath"
	"slices"
	"strings"

	"github.com/lampause/lampause/job"
)

// Target says where a program runs. The zero value is one node without a cluster.
type Target struct {
	Pod      bool      // in a pod, which has a network of its own
	Link     string    // in a pod: its interface, if that is not PodLink
	Launcher *Launcher // in a pod: the job has its own launcher; nil if the pod starts the ranks
	Fabric   string    // in a pod: job.Spec.Fabric
	// MPILibrary is job.Spec.MPILibrary, in a pod.
	MPILibrary string
	// Components, outside of a pod, has companion.OpenMPIHook if the installation lacks that.
	Components string
	// Uncorrected says that the job lacks companion.OpenMPIHook.
	Uncorrected bool
	Set         map[string]string // further variables, which replace inherited ones
	// Temp is a directory that belongs to the job and moves with it, as for WithTemp. It may be "".
	Temp string
}

// PodLink stands for the name of a pod's network interface, until that is known.
const PodLink = "eth0"

// link returns the interface for TCP between ranks. On one node that is the loopback interface, whose
// address is still valid after a restart on another host.
func (t Target) link() string {
	if t.Pod {
		return cmp.Or(t.Link, PodLink)
	}
	return "lo"
}

// target returns where Make has recorded that the program runs.
func (v vars) target() Target { return Target{Pod: v[linkVariable] != "lo", Link: v[linkVariable]} }

// Make returns the environment for a program that would have env without lampause. Inherited variables keep
// their order, and new ones follow sorted by name. It does not change env.
func Make(env []string, t Target) []string {
	v := parse(env)
	if t.Pod {
		v.dropOuterLauncher()
		v.keepSitePorts(t)
		v.renameInterfaces(t)
		v.avoidIPv6()
		maps.Copy(v, job.FixedEnv())
	} else {
		v.launchLocally()
	}
	v.drop(agentVariable, overruledVariable)
	if t.Launcher != nil {
		v.launchInPods(*t.Launcher)
	}
	v[linkVariable] = t.link()
	if v.drop(componentsVariable); t.Components != "" {
		v[componentsVariable] = t.Components
	}
	if v["OMPI_MCA_rte"] == refusal {
		v.drop("OMPI_MCA_rte")
	}
	if v.drop(uncorrectedVariable); t.Uncorrected {
		v[uncorrectedVariable] = "1"
	}
	v.selectTransports(t)
	maps.Copy(v, t.Set)
	sessions := t.Temp
	if t.Pod && t.Temp == PodTemp { // that is on a disk which others can fill
		sessions = filepath.Dir(PodTemp)
	}
	v.useTemp(t.Temp, sessions)
	return v.list(env)
}

// WithTemp returns env with the job's private directory dir as the place for the session files of MPI, and as $TMPDIR
// unless the user or site has chosen one. In that one, jobs with the same host names and process ids would meet.
func WithTemp(env []string, dir string) []string {
	v := parse(env)
	v.useTemp(dir, dir)
	return v.list(env)
}

func (v vars) useTemp(dir, sessions string) {
	if dir == "" {
		return
	}
	v["TMPDIR"] = cmp.Or(v["TMPDIR"], dir)
	v.setDefault("I_MPI_TMPDIR", sessions)
	for _, prefix := range []string{"OMPI_MCA_orte_", "PRTE_MCA_prte_"} {
		if v[prefix+"local_tmpdir_base"]+v[prefix+"remote_tmpdir_base"] == "" { // Open MPI refuses the combination
			v.setDefault(prefix+"tmpdir_base", sessions)
		}
	}
}

// ForTask changes the environment of a task that the srun stand-in starts. Since Make, the script may have
// loaded modules, and --export may have dropped variables. link is the interface of its pod, "" without one.
func ForTask(env map[string]string, link string) {
	t := Target{Pod: link != "", Link: link}
	if _, recorded := env[linkVariable]; recorded {
		env[linkVariable] = t.link()
	}
	vars(env).dropPMIChoice()
	vars(env).selectAgain(t)
}

// selectAgain repeats Make's choice of interfaces and transports.
func (v vars) selectAgain(t Target) {
	if t.Pod {
		t.Fabric, t.MPILibrary = v.fabric(), v[libraryVariable]
		v.keepSitePorts(t)
		v.renameInterfaces(t)
		v.avoidIPv6()
		maps.Copy(v, job.FixedEnv())
	}
	v.selectTransports(t)
}

func (v vars) selectTransports(t Target) {
	v.keepSiteProvider(t)
	v.selectHydraInterface(t)
	v.selectUCX(t)
	v.selectLibfabric(t)
	v.selectOpenMPI(t)
	v.selectFabric(t)
	v.selectLibrary(t)
}

// vars is an environment by name.
type vars map[string]string

// parse reads an environment. Of two entries with one name the later counts, as in os/exec.
func parse(env []string) vars {
	v := vars{}
	for _, entry := range env {
		if key, value, ok := strings.Cut(entry, "="); ok {
			v[key] = value
		}
	}
	return v
}

// list returns the entries: first those whose names are in order, then the others.
func (v vars) list(order []string) []string {
	out, rest := make([]string, 0, len(v)), maps.Clone(v)
	for _, entry := range slices.Concat(order, slices.Sorted(maps.Keys(v))) {
		key, _, _ := strings.Cut(entry, "=")
		if value, ok := rest[key]; ok {
			out = append(out, key+"="+value)
			delete(rest, key)
		}
	}
	return out
}

func (v vars) setDefault(key, value string) {
	if _, ok := v[key]; !ok {
		v[key] = value
	}
}

// oneOf sets a variable to the first of the allowed values, unless it has one of them.
func (v vars) oneOf(key string, allowed ...string) {
	if !slices.Contains(allowed, v[key]) {
		v[key] = allowed[0]
	}
}

// drop removes the variables that match one of the patterns.
func (v vars) drop(patterns ...string) {
	maps.DeleteFunc(v, func(key, _ string) bool { return matches(key, patterns...) })
}

// matches reports whether key equals one of the patterns, or begins like one that ends in "*".
func matches(key string, patterns ...string) bool {
	return slices.ContainsFunc(patterns, func(p string) bool {
		prefix, wild := strings.CutSuffix(p, "*")
		return key == p || wild && strings.HasPrefix(key, prefix)
	})
}

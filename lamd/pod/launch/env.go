package launch

import (
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/lampause/lampause/internal/remote"
	"github.com/lampause/lampause/job"
)

// pmiFD is the number under which a rank inherits its PMI descriptor.
const pmiFD = 3

// podTmp is $TMPDIR of the ranks: a directory inside the pod's private
// /dev/shm, so that it has the same name wherever the pod is built.
const podTmp = "/dev/shm/tmp"

// rankEnv returns the environment of a rank: that of its program, minus variables that another
// launcher may have left, plus those that MPICH needs to find its PMI server and those by which
// scripts choose a GPU or a file. The latter are named as by the launchers of MPICH and Open MPI.
// OMPI_UNIVERSE_SIZE is not set, because Open MPI's mpirun would then refuse to run inside a rank.
// local are the ranks of the pod.
func rankEnv(spec *job.Spec, r job.Rank, local []job.Rank, tmp string) []string {
	set := job.FixedEnv()
	set["PMI_FD"] = strconv.Itoa(pmiFD)
	for _, v := range []struct {
		value int
		names []string
	}{
		{int(r), []string{"PMI_RANK", "OMPI_COMM_WORLD_RANK"}},
		{spec.Ranks, []string{"PMI_SIZE", "OMPI_COMM_WORLD_SIZE"}},
		{slices.Index(local, r), []string{"MPI_LOCALRANKID", "OMPI_COMM_WORLD_LOCAL_RANK"}},
		{len(local), []string{"MPI_LOCALNRANKS", "OMPI_COMM_WORLD_LOCAL_SIZE"}},
	} {
		for _, name := range v.names {
			set[name] = strconv.Itoa(v.value)
		}
	}
	prog, _ := spec.Program(r)
	own := values(prog.Env)
	set[job.TransportsKey] = job.Transports(own[job.TransportsKey])
	if _, has := own["TMPDIR"]; tmp != "" && !has {
		set["TMPDIR"] = tmp
	}
	out := make([]string, 0, len(prog.Env)+len(set))
	for _, kv := range prog.Env {
		key, _, ok := strings.Cut(kv, "=")
		if _, ours := set[key]; !ok || ours || foreign(key) {
			continue
		}
		out = append(out, kv)
	}
	for _, key := range slices.Sorted(maps.Keys(set)) {
		out = append(out, key+"="+set[key])
	}
	return out
}

// values returns the variables of an environment.
func values(env []string) map[string]string {
	out := map[string]string{}
	for _, kv := range env {
		key, value, _ := strings.Cut(kv, "=")
		out[key] = value
	}
	return out
}

// launcherEnv returns the environment of a keeper, which the job's own launcher and its children
// inherit. It makes the launcher find the hosts of the job and reach them through package remote,
// whatever else is installed on the machine.
func launcherEnv(spec *job.Spec, tmp string) []string {
	set, own := job.FixedEnv(), values(spec.Env)
	maps.Copy(set, map[string]string{
		"TMPDIR": tmp, "LAM_HOSTFILE": remote.Hostfile,
		job.TransportsKey: job.Transports(own[job.TransportsKey]),
		// Do not launch through a batch system, which would use its own nodes.
		"OMPI_MCA_plm": "rsh", "OMPI_MCA_ras": "^slurm,tm,gridengine,loadleveler",
		"OMPI_MCA_plm_rsh_agent": remote.Agent, "OMPI_MCA_orte_default_hostfile": remote.Hostfile,
		"OMPI_ALLOW_RUN_AS_ROOT": "1", "OMPI_ALLOW_RUN_AS_ROOT_CONFIRM": "1",
		"PRTE_MCA_plm": "ssh", "PRTE_MCA_ras": "^slurm,pbs,gridengine,lsf",
		"PRTE_MCA_plm_ssh_agent": remote.Agent, "PRTE_MCA_prte_default_hostfile": remote.Hostfile,
		"PRTE_ALLOW_RUN_AS_ROOT": "1", "PRTE_ALLOW_RUN_AS_ROOT_CONFIRM": "1",
		"HYDRA_LAUNCHER": "ssh", "HYDRA_LAUNCHER_EXEC": remote.Agent, "HYDRA_HOST_FILE": remote.Machines, "HYDRA_RMK": "user",
		"I_MPI_HYDRA_BOOTSTRAP": "ssh", "I_MPI_HYDRA_BOOTSTRAP_EXEC": remote.Agent,
	})
	for _, binding := range []string{"OMPI_MCA_hwloc_base_binding_policy", "PRTE_MCA_hwloc_default_binding_policy"} {
		if _, has := own[binding]; spec.Crowded && !has {
			set[binding] = "none"
		}
	}
	path := remote.Bin
	out := []string{}
	for _, kv := range spec.Env {
		key, value, ok := strings.Cut(kv, "=")
		switch _, ours := set[key]; {
		case key == "PATH":
			path += ":" + value
		case ok && !ours && !foreign(key):
			out = append(out, kv)
		}
	}
	out = append(out, "PATH="+path)
	for _, key := range slices.Sorted(maps.Keys(set)) {
		out = append(out, key+"="+set[key])
	}
	return out
}

// foreign reports whether key belongs to another launcher's start-up protocol.
func foreign(key string) bool {
	for _, p := range []string{"PMI_", "PMIX_", "HYDRA_", "HYDI_", "MPI_LOCAL", "OMPI_COMM_WORLD_", "OMPI_UNIVERSE_SIZE", "SLURM_PMI"} {
		if strings.HasPrefix(key, p) {
			return true
		}
	}
	return false
}

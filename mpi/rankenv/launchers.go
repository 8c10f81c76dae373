package rankenv

import (
	"maps"
	"slices"
	"strconv"
)

// These variables are 1 inside a protected script, and inside the program of lam srun.
const (
	ScriptVariable = "LAM_SCRIPT"
	SrunVariable   = "LAM_SRUN"
)

// Launcher tells an MPI's own launcher how to reach the pods of its job.
type Launcher struct {
	Bin      string // directory to put first in PATH
	Agent    string // program that takes the place of ssh
	Hostfile string // the pods, in Open MPI's format
	Machines string // the pods, in hydra's format
	Unbound  bool   // pods share processors, so ranks are not bound unless the user asks for it
}

// dropBootstrap removes the choice of how hydra starts its proxies, and the arguments for that. Slurm sets
// both in every job. HYDRA_LAUNCH_TYPE stays: Intel MPI's launcher sets it for its proxies.
func (v vars) dropBootstrap() {
	v.drop("HYDRA_BOOTSTRAP*", "HYDRA_LAUNCHER*", "HYDRA_LAUNCH_EXTRA_ARG*", "I_MPI_HYDRA_BOOTSTRAP*")
}

// dropPMIChoice makes MPI libraries use their built-in PMI-1 client, which hydra and the pods serve.
func (v vars) dropPMIChoice() {
	v.drop("I_MPI_PMI_LIBRARY", "I_MPI_PMI", "MPIR_CVAR_PMI_VERSION")
}

// launchLocally makes launchers start the job's ranks on this node.
func (v vars) launchLocally() {
	v.forkRanks()
	// Without its support for Slurm, Open MPI would start a rank for each core.
	if tasks := v["SLURM_TASKS_PER_NODE"]; v["SLURM_JOB_NUM_NODES"] == "1" && v[ScriptVariable] == "1" && tasks != "" {
		v["OMPI_MCA_orte_set_default_slots"], v["PRTE_MCA_prte_set_default_slots"] = tasks, tasks
	}
}

// forkRanks makes launchers fork their ranks, so that these are in the program's process tree.
func (v vars) forkRanks() {
	v.dropBootstrap()
	// Several tasks of one step can find each other only through Slurm's PMI: without it each would be
	// rank 0 of 1.
	if tasks, err := strconv.Atoi(v["SLURM_STEP_NUM_TASKS"]); err != nil || tasks < 2 || v[ScriptVariable] == "1" {
		v.dropPMIChoice()
	}
	maps.Copy(v, vars{
		"HYDRA_LAUNCHER": "fork", "I_MPI_HYDRA_BOOTSTRAP": "fork",
		"OMPI_MCA_plm": "isolated", "OMPI_MCA_ras": "^slurm",
		"PRTE_MCA_plm": "^slurm,tm,lsf,pals", "PRTE_MCA_ras": "^slurm",
	})
}

// dropOuterLauncher removes what belongs to a launcher or a batch system around the job: its start-up
// protocol and its hosts. The place of a PMIx installation and its tuning stay.
func (v vars) dropOuterLauncher() {
	v.dropBootstrap()
	v.dropPMIChoice()
	v.drop("PMI_*", "HYDRA_*", "HYDI_*", "MPI_LOCAL*", "OMPI_COMM_WORLD_*", "OMPI_UNIVERSE_SIZE", "SLURM_PMI*",
		"PMIX_MCA_ptl*", "I_MPI_HYDRA_RMK", "I_MPI_HYDRA_HOST_FILE")
	maps.DeleteFunc(v, func(key, _ string) bool {
		return matches(key, "PMIX_*") && !matches(key, "PMIX_MCA_*", "PMIX_PREFIX", "PMIX_INSTALL_PREFIX")
	})
}

// launchInPods makes launchers start their daemons in the job's pods. Through a batch system they would
// start them on its nodes.
func (v vars) launchInPods(l Launcher) {
	v.drop("OMPI_MCA_plm", "OMPI_MCA_ras", "PRTE_MCA_plm", "PRTE_MCA_ras")
	maps.Copy(v, vars{
		agentVariable: l.Agent, "OMPI_MCA_orte_default_hostfile": l.Hostfile, "PRTE_MCA_prte_default_hostfile": l.Hostfile,
		"OMPI_ALLOW_RUN_AS_ROOT": "1", "OMPI_ALLOW_RUN_AS_ROOT_CONFIRM": "1",
		"PRTE_ALLOW_RUN_AS_ROOT": "1", "PRTE_ALLOW_RUN_AS_ROOT_CONFIRM": "1",
	})
	if !v.hasStandIn() {
		maps.Copy(v, vars{"HYDRA_HOST_FILE": l.Machines, "HYDRA_RMK": "user", "I_MPI_HYDRA_HOST_FILE": l.Machines})
	}
	v.reachPods(l.Agent)
	if l.Unbound {
		v.setDefault("OMPI_MCA_hwloc_base_binding_policy", "none")
		v.setDefault("PRTE_MCA_hwloc_default_binding_policy", "none")
	}
	switch path, ok := v["PATH"]; {
	case ok:
		v["PATH"] = l.Bin + ":" + path
	case v[ScriptVariable] != "1": // a script keeps its shell's default, as a stand-in covers ssh itself
		v["PATH"] = l.Bin + ":" + DefaultPath
	}
}

// DefaultPath is what execvp(3) searches where PATH is not set.
const DefaultPath = "/bin:/usr/bin"

// ReplaceAgent gives the launchers in a job of several pods another program in the place of ssh.
func ReplaceAgent(env map[string]string, agent string) {
	if v := vars(env); v[agentVariable] != "" {
		v[agentVariable] = agent
		v.reachPods(agent)
	}
}

// hasStandIn reports whether the program is a protected script of Slurm. That has a stand-in for srun, through
// which launchers place their ranks as under Slurm, and their daemons inherit the script's environment and limits.
func (v vars) hasStandIn() bool { return v[ScriptVariable] == "1" && v["SLURM_JOB_ID"] != "" }

// reachPods makes launchers use agent in place of ssh, and of any batch system that has no stand-in.
func (v vars) reachPods(agent string) {
	v.drop("OMPI_MCA_orte_rsh_agent") // a synonym of plm_rsh_agent
	v["OMPI_MCA_plm_rsh_agent"], v["PRTE_MCA_plm_ssh_agent"] = agent, agent
	if !v.hasStandIn() {
		maps.Copy(v, vars{
			"OMPI_MCA_plm": "rsh", "OMPI_MCA_ras": "^slurm,tm,gridengine,loadleveler,lsf",
			"PRTE_MCA_plm": "ssh", "PRTE_MCA_ras": "^slurm,pbs,gridengine,lsf",
		})
	}
	wantsSSH := slices.ContainsFunc([]string{"HYDRA_LAUNCHER", "HYDRA_BOOTSTRAP", "I_MPI_HYDRA_BOOTSTRAP"}, func(key string) bool {
		return matches(v[key], "ssh", "rsh")
	})
	if wantsSSH || !v.hasStandIn() {
		v.dropBootstrap()
		maps.Copy(v, vars{
			"HYDRA_LAUNCHER": "ssh", "HYDRA_LAUNCHER_EXEC": agent, "I_MPI_HYDRA_BOOTSTRAP": "ssh", "I_MPI_HYDRA_BOOTSTRAP_EXEC": agent,
		})
	}
}

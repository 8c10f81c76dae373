package job

import (
	"fmt"
	"slices"
	"strings"
)

// TransportsKey is the variable that names the ways by which ranks of MPICH talk (UCX).
const TransportsKey = "UCX_TLS"

// defaultTransports are used by ranks that ask for no others: shared memory within a node, where a rank reads
// long messages from its peer's memory (cma), and TCP.
const defaultTransports = "posix,cma,tcp,self"

// FixedEnv returns the settings of a rank that the program's environment cannot override: the pod's link; no
// graphics probing (ten connects to X servers in MPI_Init); no keepalive, which would end connections while a
// lost rank is being replaced; and an address from every rank for the PMI server, which uses them to detect
// the end of MPI_Init.
func FixedEnv() map[string]string {
	return map[string]string{
		"UCX_NET_DEVICES":  "eth0",
		"UCX_TCP_KEEPIDLE": "inf",
		"HWLOC_COMPONENTS": "-gl",

		"MPIR_CVAR_CH4_ROOTS_ONLY_PMI": "0",
	}
}

// Transports returns the value of TransportsKey for the ranks. own is the value in the program's environment,
// "" for none. It is kept if it can be checkpointed; otherwise the default is used.
func Transports(own string) string {
	if own == "" || CheckTransports(own) != nil {
		return defaultTransports
	}
	return own
}

// CheckTransports says why ranks could not be checkpointed with a value of TransportsKey. The node's memory
// and TCP can be restored, but devices keep state that cannot be read. Aliases such as "sm" and "all", and
// exclusion lists, may select a device on one node and not on the next.
//
// Expected errors: one that names the transport and those that can be used.
func CheckTransports(value string) error {
	can := []string{"posix", "sysv", "cma", "tcp", "self"}
	for name := range strings.SplitSeq(value, ",") {
		if !slices.Contains(can, name) {
			return fmt.Errorf("%q is a device, or may choose one, and could not be checkpointed; %s can", name, strings.Join(can, ","))
		}
	}
	return nil
}

// InBatchJob reports whether an environment is that of a batch job.
func InBatchJob(getenv func(string) string) bool {
	return slices.ContainsFunc([]string{"SLURM_JOB_ID", "PBS_JOBID", "LSB_JOBID", "JOB_ID", "OAR_JOB_ID", "_CONDOR_JOB_AD", "LAM_BATCH_JOB"},
		func(name string) bool { return getenv(name) != "" })
}

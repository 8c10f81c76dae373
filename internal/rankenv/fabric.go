package rankenv

import (
	"maps"
	"slices"
	"strings"
)

// These names are the same in every pod, wherever lampause is installed.
const (
	FabricLibrary = "/dev/shm/lam/liblampause-fabric.so" // the pod's copy
	FabricSocket  = "@lampause.fabric"                   // of the supervisor
)

// FabricVariable has FabricSocket, in the pods of a job with --fabric.
const FabricVariable = "LAM_FABRIC_POD"

const wireVariable = "LAM_FABRIC"

// fabricSettings make MPI libraries use lampause's provider. They replace those of transports.go.
func fabricSettings() vars {
	return vars{
		"FI_PROVIDER": "lam",

		// Open MPI 4.1 and 5. Not pml cm: in version 4 its persistent sends ignore the lower bound of a
		// datatype, and cancelling a send crashes. The list for osc leaves rdma, sm and, in version 4, pt2pt.
		"OMPI_MCA_pml":                              "ob1",
		"OMPI_MCA_mtl":                              "ofi", // for a command line that asks for cm
		"OMPI_MCA_btl":                              "self,ofi",
		"OMPI_MCA_btl_ofi_mode":                     "2", // messages as well as remote access
		"OMPI_MCA_osc":                              "^ucx,portals4",
		"OMPI_MCA_mtl_ofi_provider_include":         "lam", // the older name of the next one
		"OMPI_MCA_opal_common_ofi_provider_include": "lam",

		// MPICH and MVAPICH, which keep their own shared memory.
		"MPIR_CVAR_CH4_NETMOD":             "ofi",
		"MPIR_CVAR_CH4_OFI_ENABLE_ATOMICS": "0",

		// Intel MPI, likewise.
		"I_MPI_FABRICS":     "shm:ofi",
		"I_MPI_OFI_LIBRARY": FabricLibrary,
	}
}

// selectFabric loads the provider into the programs of a job that has asked for it.
func (v vars) selectFabric(t Target) {
	if t.Fabric == "" {
		return
	}
	// Launchers pass variables on to all pods, so no address would be right.
	v.drop("LAM_FABRIC_ADDRESS", "OMPI_MCA_mtl_ofi_provider_exclude", "OMPI_MCA_opal_common_ofi_provider_exclude")
	maps.Copy(v, fabricSettings())
	// Below that of pt2pt: in Open MPI 4 osc rdma hangs over btl ofi.
	v.setDefault("OMPI_MCA_osc_rdma_priority", "5")
	v[wireVariable], v[FabricVariable], v["LD_PRELOAD"] = t.Fabric, FabricSocket, PreloadFabric(v["LD_PRELOAD"])
}

// PreloadFabric adds the library to a value of LD_PRELOAD. It comes last, as sanitizers have to be first.
func PreloadFabric(list string) string {
	names := strings.FieldsFunc(list, func(r rune) bool { return r == ':' || r == ' ' })
	if slices.Contains(names, FabricLibrary) {
		return list
	}
	return strings.Join(append(names, FabricLibrary), ":")
}

// FabricOf returns the Target.Fabric with which an environment was made.
func FabricOf(env []string) string { return parse(env).fabric() }

func (v vars) fabric() string {
	if v[FabricVariable] == "" { // the other one alone is a preset of mpirun
		return ""
	}
	return v[wireVariable]
}

package rankenv

import (
	"context"
	"errors"
	"maps"
	"os/exec"
	"slices"
	"strings"
	"time"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/mpi/companion"
)

// These names are the same in every pod, wherever lampause is installed.
const (
	FabricLibrary = "/dev/shm/lam/liblampause-fabric.so" // the pod's copy
	FabricSocket  = "@lampause.fabric"                   // of the supervisor
)

// FabricVariable has FabricSocket, in the pods of a job with --fabric.
const FabricVariable = "LAM_FABRIC_POD"

const (
	wireVariable         = "LAM_FABRIC"
	siteProviderVariable = "LAM_FABRIC_PROVIDER"
)

// FabricFor returns the value of --fabric that can drive a link of job.Machine.RDMA. lampause's own verbs code needs reliable
// connections of InfiniBand or RoCE.
func FabricFor(link string) string {
	if matches(link, "InfiniBand *", "RDMA over Ethernet *") {
		return job.FabricRDMA
	}
	return job.FabricOFI
}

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

// keepSitePorts tells the provider which RDMA ports the site has chosen for UCX, before UCX gets the pod's link.
func (v vars) keepSitePorts(t Target) {
	if ports := v["UCX_NET_DEVICES"]; t.Fabric != "" && strings.Contains(ports, ":") {
		v["LAM_FABRIC_UCX"] = ports
	}
}

// keepSiteProvider tells the provider which of libfabric's own the site has chosen, before MPI is given lampause's.
func (v vars) keepSiteProvider(t Target) {
	if t.Fabric != job.FabricOFI {
		return
	}
	for _, name := range []string{
		"OMPI_MCA_mtl_ofi_provider_include", "OMPI_MCA_opal_common_ofi_provider_include", "MPIR_CVAR_OFI_USE_PROVIDER", "I_MPI_OFI_PROVIDER", "FI_PROVIDER",
	} {
		if chosen := v[name]; chosen != "" && chosen != "lam" { // the last counts
			v[siteProviderVariable] = chosen
		}
	}
	if library := v["I_MPI_OFI_LIBRARY"]; library != "" && library != FabricLibrary {
		v.setDefault("LAM_FABRIC_LIBRARY", library)
	}
}

// FabricSettings returns the entries of env by which users and sites configure the provider.
func FabricSettings(env []string) []string {
	return slices.DeleteFunc(slices.Clone(env), func(entry string) bool {
		key, _, _ := strings.Cut(entry, "=")
		return !matches(key, "LAM_FABRIC_*", "UCX_IB_*", "UCX_NET_DEVICES") || matches(key, "LAM_FABRIC_ADDRESS", FabricVariable)
	})
}

// CheckFabricSettings has the provider's own code read the settings in env, for a value of Target.Fabric. Where that
// cannot run, the ranks report a wrong value.
//
// Expected errors: one for users, with a line for each wrong variable.
func CheckFabricSettings(ctx context.Context, wire string, env []string) error {
	const wrongSetting = 3 // exit code
	program, err := companion.Find(companion.FabricCheck)
	if wire == "" || err != nil {
		return nil //nolint:nilerr // the nodes may have it
	}
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	cmd := exec.CommandContext(ctx, program, "--settings")
	cmd.Env = append(FabricSettings(env), wireVariable+"="+wire)
	if out, _ := cmd.CombinedOutput(); cmd.ProcessState.ExitCode() == wrongSetting {
		return errors.New(strings.ReplaceAll(strings.TrimSpace(string(out)), "lampause fabric: ", ""))
	}
	return nil
}

// PreloadFabric adds the library to a value of LD_PRELOAD. It comes last, as sanitizers have to be first.
func PreloadFabric(list string) string { return preload(list, FabricLibrary) }

func preload(list, library string) string {
	names := strings.FieldsFunc(list, func(r rune) bool { return r == ':' || r == ' ' })
	if slices.Contains(names, library) {
		return list
	}
	return strings.Join(append(names, library), ":")
}

// FabricOf returns the Target.Fabric with which an environment was made.
func FabricOf(env []string) string { return parse(env).fabric() }

func (v vars) fabric() string {
	if v[FabricVariable] == "" { // the other one alone is a preset of mpirun
		return ""
	}
	return v[wireVariable]
}

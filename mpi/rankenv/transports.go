package rankenv

import (
	"cmp"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/mpi/companion"
)

// selectUCX restricts UCX to shared memory and TCP.
func (v vars) selectUCX(t Target) {
	v[job.TransportsKey] = job.Transports(v[job.TransportsKey])
	v["UCX_NET_DEVICES"] = t.link()
}

// selectLibfabric restricts libfabric, and MPICH and Intel MPI above it, to shared memory and TCP.
func (v vars) selectLibfabric(t Target) {
	providers := []string{"tcp", "tcp;ofi_rxm", "sockets"}
	fabrics := []string{"shm:ofi", "ofi", "shm:tcp", "tcp"}
	if !t.Pod {
		providers, fabrics = append(providers, "shm"), append(fabrics, "shm")
	}
	v.oneOf("FI_PROVIDER", providers...)
	v["FI_TCP_IFACE"], v["FI_SOCKETS_IFACE"] = t.link(), t.link()
	v.setDefault("FI_TCP_MAX_SAVED", "1000000")                // else 64 messages that are not yet received hold up all later ones
	v.drop("I_MPI_OFI_PROVIDER", "MPIR_CVAR_OFI_USE_PROVIDER") // they would replace FI_PROVIDER
	if !slices.Contains(fabrics, v["I_MPI_FABRICS"]) {
		v.drop("I_MPI_FABRICS")
	}
	v.drop("I_MPI_COLL_EXTERNAL", "MPIR_CVAR_ENABLE_HCOLL") // collectives in the adapter
	v["MPIR_CVAR_CH4_XPMEM_ENABLE"] = "0"
}

// selectOpenMPI keeps Open MPI 4 and 5 from the components that open a device.
func (v vars) selectOpenMPI(t Target) {
	btl := []string{"self", "tcp"}
	if own := v["OMPI_MCA_btl"]; !t.Pod && matches(own, "self,vader", "vader,self", "self,sm", "sm,self") {
		btl = nil // shared memory reaches all ranks
	}
	v.restrict("pml", "ucx,cm,yalla", "ob1")
	v.restrict("btl", "openib,uct,ofi,usnic,ugni,portals4,smcuda", btl...)
	v.restrict("mtl", "ofi,psm,psm2,mxm,portals4")
	v.restrict("osc", "ucx,portals4")
	v.restrict("smsc", "xpmem,knem")
	// Open MPI 4 aborts if it is told to use CMA between containers; by itself it falls back to copying.
	if key := "OMPI_MCA_btl_vader_single_copy_mechanism"; v[key] != "" || hasCopyDevice() {
		v.oneOf(key, "cma", "emulated", "none")
	}
	// The selection of coll stays: it decides the order of reductions, and so the last digits of results.
	v["OMPI_MCA_coll_hcoll_enable"], v["OMPI_MCA_coll_ucc_enable"] = "0", "0"
	if t.Pod {
		v.addComponents(PodComponents)
	} else if dir := v[componentsVariable]; dir != "" {
		v.addComponents(dir)
	} else if path, err := companion.Find(companion.OpenMPIHook); err == nil {
		v.addComponents(filepath.Dir(path))
	}
	if v[uncorrectedVariable] != "" { // only version 4 has this framework: its MPI_Init fails, and prints the name
		v["OMPI_MCA_rte"] = refusal
	}
}

// These variables record Target.Components and Target.Uncorrected.
const (
	componentsVariable  = "LAMPAUSE_COMPONENTS"
	uncorrectedVariable = "LAMPAUSE_UNCORRECTED"
)

const refusal = "Open_MPI_4_is_refused_without_" + companion.OpenMPIHook

// PodComponents is where a pod has its copy of companion.OpenMPIHook.
const PodComponents = "/dev/shm/lam"

// PodTemp is the $TMPDIR of ranks that have no other.
const PodTemp = "/dev/shm/" + TempName

// TempName is the directory that lampause makes in a job's private space, to serve as its $TMPDIR.
const TempName = "tmp"

// addComponents makes Open MPI load the components in dir, too. It stops at the first directory of its list that
// does not exist, so dir comes second: after the library's own, and before the user's, which few have.
func (v vars) addComponents(dir string) {
	// Open MPI 5 would hand the short name on to PMIx, which cannot read this list.
	const key, short = "OMPI_MCA_opal_mca_base_component_path", "OMPI_MCA_mca_base_component_path"
	dirs := filepath.SplitList(cmp.Or(v[short], v[key], "SYSTEM_DEFAULT:USER_DEFAULT"))
	if !slices.Contains(dirs, dir) {
		dirs = slices.Insert(dirs, 1, dir)
	}
	v.drop(short)
	v[key] = strings.Join(dirs, ":")
}

// hasCopyDevice reports whether this node has a device for copying between processes.
func hasCopyDevice() bool {
	return slices.ContainsFunc([]string{"/dev/xpmem", "/dev/knem"}, func(path string) bool {
		_, err := os.Stat(path)
		return err == nil
	})
}

// restrict makes the selection of an MCA framework leave out the components in devices and admit the needed
// ones. A selection lists either the components to use or, after "^", those to leave out. New selections are
// of the second kind, which may name components that an installation lacks.
func (v vars) restrict(framework, devices string, needed ...string) {
	key, banned := "OMPI_MCA_"+framework, strings.Split(devices, ",")
	list, excludes := strings.CutPrefix(v[key], "^")
	names := strings.FieldsFunc(list, func(r rune) bool { return r == ',' })
	admitted := func(name string) bool { return slices.Contains(names, name) != excludes }
	switch {
	case len(names) == 0 || slices.ContainsFunc(needed, func(name string) bool { return !admitted(name) }):
		// None, or one that relies on a device for all messages.
	case !slices.ContainsFunc(banned, admitted):
		return
	case excludes:
		banned = append(names, slices.DeleteFunc(banned, func(name string) bool { return !admitted(name) })...)
	}
	v[key] = "^" + strings.Join(banned, ",")
}

package fabriccheck

import (
	"context"
	"crypto/sha256"
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"

	"github.com/lampause/lampause/mpi/mpilib"
)

// Variables for the site's libfabric.
const (
	LibraryVariable  = "LAM_FABRIC_LIBRARY"  // the user's choice of a file
	LoadVariable     = "LAM_FABRIC_LOAD"     // the file that is loaded
	CheckedVariable  = "LAM_FABRIC_CHECKED"  // the provider that has passed the check
	ProviderVariable = "LAM_FABRIC_PROVIDER" // the site's value of FI_PROVIDER
)

// Site is what the settings of the site's libfabric depend on.
type Site struct {
	Link    string // the interface for the providers that use sockets; "" leaves it to them
	Job     string // any text that all nodes of a job have, and no other job
	OneNode bool   // no provider has to reach another node
}

// Settings returns NAME=VALUE for the variables to set, and NAME for those to remove. They replace the site's own.
//
// Source: the man pages fi_mr(3), fi_cxi(7), fi_efa(7), fi_opx(7), fi_psm2(7), fi_psm3(7) and fi_rxm(7).
func (s Site) Settings() []string {
	all := []string{
		// A cached registration would outlive its memory, unless a monitor takes the userfaultfd or patches munmap.
		"FI_MR_CACHE_MONITOR=disabled", "FI_MR_CACHE_MAX_COUNT=0", "FI_EFA_MR_CACHE_ENABLE=0", "PSM3_MR_CACHE_MODE=0",
		// Devices and memory that are not needed.
		"FI_HMEM=system", "FI_CXI_DISABLE_EQ_HUGETLB=1", "FI_CXI_DISABLE_CQ_HUGETLB=1", "FI_EFA_USE_HUGE_PAGE=0",
		"FI_EFA_ENABLE_SHM_TRANSFER=0", "PSM3_DEVICES=self,nic", "PSM2_DEVICES=self,hfi",
		// On older kernels a fork would take pages from the adapter, or efa would abort.
		"RDMAV_FORK_SAFE=1", "FI_EFA_FORK_SAFE=1", "RDMAV_HUGEPAGES_SAFE",
		// The program keeps its processors and its signal handlers.
		"PSM3_NO_CPUAFFINITY=1", "HFI_NO_CPUAFFINITY=1", "HFI_NO_BACKTRACE=1", "IPATH_NO_BACKTRACE=1",
		// No threads, except that psm3 aborts if a peer does not answer its call. Closing must not wait long for peers.
		"FI_OFI_RXM_DATA_AUTO_PROGRESS=0", "FI_PSM2_NAME_SERVER=0", "FI_PSM3_NAME_SERVER=0", "PSM3_RCVTHREAD=1",
		"PSM3_CLOSE_TIMEOUT=1", "FI_UCX_EP_FLUSH=0",
		// Up to libfabric 1.17, tcp crashes if a connection ends during a remote read. So rxm is to send the longest transfer
		// at once. It heeds this only over tcp.
		"FI_OFI_RXM_EAGER_LIMIT=8388608",
		// rxm hangs if a connection ends within a message that it sends in segments. Without a shared queue it posts
		// receives on connections that it has freed.
		"FI_OFI_RXM_SAR_LIMIT=1", "FI_OFI_RXM_USE_SRX=1",
	}
	key := sha256.Sum256([]byte(s.Job))
	uuid := fmt.Sprintf("%x-%x-%x-%x-%x", key[:4], key[4:6], key[6:8], key[8:10], key[10:16])
	all = append(all, "FI_PSM2_UUID="+uuid, "FI_PSM3_UUID="+uuid, fmt.Sprintf("FI_OPX_UUID=%x", key[:16]))
	if s.Link != "" {
		all = append(all, "FI_TCP_IFACE="+s.Link, "FI_NET_IFACE="+s.Link, "FI_UDP_IFACE="+s.Link, "FI_SOCKETS_IFACE="+s.Link)
	}
	if s.OneNode {
		all = append(all, "LAM_FABRIC_ONE_NODE=1")
	}
	for _, name := range CredentialNames() {
		if value, ok := os.LookupEnv(name); ok {
			name += "=" + value
		}
		all = append(all, name)
	}
	return all
}

// CredentialNames are the variables by which Slurm gives a step its part of a Slingshot network, on each node.
func CredentialNames() []string {
	return []string{"SLINGSHOT_VNIS", "SLINGSHOT_DEVICES", "SLINGSHOT_SVC_IDS", "SLINGSHOT_TCS"}
}

func applySettings(env, settings []string) []string {
	for _, setting := range settings {
		name, _, sets := strings.Cut(setting, "=")
		if env = slices.DeleteFunc(env, func(entry string) bool { return strings.HasPrefix(entry, name+"=") }); sets {
			env = append(env, setting)
		}
	}
	return env
}

// Lookup returns the value of the last entry of env with a name.
func Lookup(env []string, name string) (value string) {
	for _, entry := range env {
		if v, ok := strings.CutPrefix(entry, name+"="); ok {
			value = v
		}
	}
	return value
}

var listedLibfabric = regexp.MustCompile(`(?m)^\s*libfabric\.so\.1 => (/.*) \(0x`)

// FindLibrary returns the libfabric for a process with env: the user's choice, or the one that the loader would give the
// MPI library at the path caller. It returns "" to leave the search to the usual places.
func FindLibrary(ctx context.Context, caller string, env []string) string {
	if chosen := Lookup(env, LibraryVariable); chosen != "" || caller == "" {
		return chosen
	}
	ctx, cancel := context.WithTimeout(ctx, StepLimit)
	defer cancel()
	cmd := exec.CommandContext(ctx, "ldd", caller)
	cmd.Env = append(os.Environ(), "LD_LIBRARY_PATH="+Lookup(env, "LD_LIBRARY_PATH"))
	out, _ := cmd.Output() // without it there is the usual search
	if m := listedLibfabric.FindSubmatch(out); m != nil {
		return string(m[1])
	}
	return mpilib.InOwnPath(caller, "libfabric.so.1") // Intel MPI calls dlopen(3)
}

// Package devices recognises GPUs and RDMA adapters among the files of a process. Their state cannot be read, and
// they write to memory while the process is frozen.
package devices

import (
	"os"
	"slices"
	"strings"

	"github.com/lampause/lampause/internal/kernel/procfs"
)

// RDMADir has the device files of RDMA adapters.
const RDMADir = "/dev/infiniband/"

// IsRDMA reports whether a path, as /proc shows it for a descriptor or a mapping, belongs to an RDMA adapter. Its
// event channels keep it open, too.
func IsRDMA(path string) bool {
	return slices.ContainsFunc(rdmaPrefixes(), func(prefix string) bool { return strings.HasPrefix(path, prefix) })
}

// rdmaPrefixes agree with fabric/site/leftovers.c. Slingshot and Omni-Path have device files of their own.
func rdmaPrefixes() []string {
	return []string{RDMADir, "/dev/cxi", "/dev/hfi1", "/dev/rv", "anon_inode:[infinibandevent]", "anon_inode:[devx_async_"}
}

// HasRDMA reports whether this machine has the device file of an RDMA adapter.
func HasRDMA() bool {
	entries, err := os.ReadDir("/dev")
	return err != nil || slices.ContainsFunc(entries, func(e os.DirEntry) bool { return IsRDMA("/dev/" + e.Name() + "/") })
}

// GPU names the kind of GPU that path leads to, with its article; "" for any other file.
func GPU(path string) string {
	switch {
	case strings.HasPrefix(path, "/dev/nvidia"):
		return "an NVIDIA GPU"
	case path == "/dev/kfd":
		return "an AMD GPU"
	case strings.HasPrefix(path, "/dev/dri/renderD"):
		return "a GPU"
	}
	return ""
}

// Refusal says why a GPU or an RDMA adapter at path prevents a checkpoint; "" for any other file.
func Refusal(path string) string {
	if gpu := GPU(path); gpu != "" {
		return gpu + " cannot be checkpointed"
	}
	if IsRDMA(path) {
		return "an open RDMA adapter cannot be checkpointed; MPI can use one through --fabric ofi or rdma"
	}
	return ""
}

// Open returns the paths that satisfy is among the descriptors of a process, by their numbers.
//
// Expected errors: those of procfs.FDs.
func Open(pid int, is func(path string) bool) (map[int]string, error) {
	fds, err := procfs.FDs(pid)
	found := map[int]string{}
	for _, fd := range fds {
		if path, err := os.Readlink(procfs.FDPath(pid, fd)); err == nil && is(path) { // else closed meanwhile
			found[fd] = path
		}
	}
	return found, err
}

// Pinned returns how many kB of a process' memory are pinned for devices. Source: proc_pid_status(5), VmPin.
//
// Expected errors: those of procfs.Read.
func Pinned(pid int) (int64, error) {
	status, err := procfs.Read(pid, "status")
	kB, _ := procfs.Counter(status, "VmPin:") // a process that has ended has no such line
	return kB, err
}

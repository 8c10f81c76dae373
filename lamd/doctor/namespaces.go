package doctor

import (
	"errors"
	"slices"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel"
)

const (
	checkPIDns   = "pid namespaces"
	checkMountns = "mount namespaces"
	checkIPCns   = "IPC namespaces"
	checkNetns   = "network namespaces"

	cureAppArmor = "AppArmor restricts user namespaces; root: install the profile share/apparmor/lampause of the release, as its first lines say"
)

// namespaces tries each kind of namespace alone, so that the cure names the one setting that forbids it.
func namespaces() []Result {
	if err := tryNamespace(0); err != nil {
		return []Result{result(checkUserns, err, "", Missing, unlessAppArmor(cureUserns)).asking(allowNamespaces("user"))}
	}
	all := []Result{{Check: checkUserns, Status: OK, Detail: "made"}}
	for _, ns := range []struct {
		check, key string
		flag       uintptr
		status     Status
		needed     string
	}{
		{checkPIDns, "pid", unix.CLONE_NEWPID, Missing, ""},
		{checkMountns, "mnt", unix.CLONE_NEWNS, Missing, ""},
		{checkIPCns, "ipc", unix.CLONE_NEWIPC, Missing, ""},
		{checkNetns, "net", unix.CLONE_NEWNET, Warn, "; only lam boot --local needs them"},
		{"UTS namespaces", "uts", unix.CLONE_NEWUTS, Missing, "; one node works without them"},
		{"time namespaces", "time", unix.CLONE_NEWTIME, Warn, "; without them monotonic clocks jump at a restart"},
	} {
		cure := unlessAppArmor("root: sysctl user.max_" + ns.key + "_namespaces=65536" + ns.needed)
		all = append(all, result(ns.check, tryNamespace(ns.flag), "made", ns.status, cure).asking(allowNamespaces(ns.key)))
	}
	return all
}

// ForbidsLocalCluster reports whether the checks have found network namespaces forbidden.
func ForbidsLocalCluster(checks []Result) bool {
	return slices.ContainsFunc(checks, func(r Result) bool { return r.Check == checkNetns && r.Status == Warn })
}

// tryNamespace is kernel.TryNamespace with an error for people.
func tryNamespace(flag uintptr) error {
	err := kernel.TryNamespace(flag)
	if errors.Is(err, unix.ENOSPC) {
		return errors.New("their limit is 0, or is reached")
	}
	return err
}

// inUserNamespace starts a process as root of a new user namespace, and in the namespaces of flags.
func inUserNamespace(flags uintptr, uid, gid int) *syscall.SysProcAttr {
	return &syscall.SysProcAttr{
		Cloneflags:  unix.CLONE_NEWUSER | flags,
		UidMappings: []syscall.SysProcIDMap{{ContainerID: 0, HostID: uid, Size: 1}},
		GidMappings: []syscall.SysProcIDMap{{ContainerID: 0, HostID: gid, Size: 1}},
		Pdeathsig:   unix.SIGKILL,
	}
}

// unlessAppArmor returns cure, unless AppArmor withholds capabilities from our user namespaces, as that of
// Ubuntu 24.04 does from programs without a profile.
func unlessAppArmor(cure string) string {
	if sysctl("kernel.apparmor_restrict_unprivileged_userns") == "1" && !strings.HasPrefix(readText("/proc/self/attr/current"), "lampause") {
		return cureAppArmor
	}
	return cure
}

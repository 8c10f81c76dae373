package remote

import (
	"fmt"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
)

// jobHost returns the host of the job that a name, a qualified name or an address stands for; "" for none.
func jobHost(known map[netip.Addr]string, host string) (found string) {
	if host == "localhost" {
		host, _ = os.Hostname() // else no host matches
	}
	for ip, name := range known {
		if host == name || host == ip.String() {
			return name
		}
		if strings.HasPrefix(host, name+".") {
			found = name
		}
	}
	return found
}

// leavesJob reports whether a batch script means another machine, as when it copies its results away. A
// launcher must not leave its job.
func leavesJob(host string) bool {
	known, err := hosts()
	return os.Getenv("LAM_SCRIPT") == "1" && err == nil && jobHost(known, host) == ""
}

// becomeOriginal replaces this process by the system's own ssh or rsh.
func becomeOriginal(name string, args []string) error {
	for _, dir := range filepath.SplitList(os.Getenv("PATH")) {
		if path, err := exec.LookPath(filepath.Join(dir, name)); err == nil && filepath.IsAbs(dir) && filepath.Clean(dir) != Bin {
			return fmt.Errorf("run %s: %w", path, syscall.Exec(path, append([]string{name}, args...), os.Environ()))
		}
	}
	return fmt.Errorf("that is no host of this job, and %s is not installed for others", name)
}

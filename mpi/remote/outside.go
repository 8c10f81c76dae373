package remote

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
)

// jobHost returns the host of the job that a name, a qualified name or an address stands for; "" for none.
func jobHost(known map[netip.Addr]string, host string) (found string) {
	if isLoopback(host) {
		host, _ = os.Hostname() // else no host matches
	}
	for ip, name := range known {
		if host == name || host == ip.String() {
			return name
		}
		if sameName(host, name) {
			found = name
		}
	}
	return found
}

// sameName reports whether two names are equal, except that one may have a domain.
func sameName(a, b string) bool {
	return strings.HasPrefix(a+".", b+".") || strings.HasPrefix(b, a+".")
}

func isLoopback(host string) bool { return host == "localhost" || net.ParseIP(host).IsLoopback() }

// Serves reports whether a batch script's arguments of ssh ask for a command on a node of its job. All else, as
// when it copies its results away, is for the system's ssh. getenv is that of the job.
func Serves(ctx context.Context, args []string, getenv func(string) string) bool {
	r, err := ParseArgs(args)
	switch known, noPod := hosts(); {
	case err != nil && (!r.subsystem || r.Host == ""):
		return false
	case isLoopback(r.Host) && (r.tunnel || cmp.Or(r.port, "22") != "22"): // the near end of a tunnel
		return false
	case noPod == nil:
		return jobHost(known, r.Host) != ""
	}
	ownUser := slices.Contains([]string{"", getenv("SLURM_JOB_USER"), getenv("USER")}, r.user)
	return ownUser && !r.tunnel && (sameName(r.Host, getenv("SLURMD_NODENAME")) || isThisNode(ctx, r.Host))
}

// isThisNode reports whether host is the name or an address of this node.
func isThisNode(ctx context.Context, host string) bool {
	own, _ := os.Hostname() // else nothing matches
	if isLoopback(host) || sameName(host, own) {
		return true
	}
	if net.ParseIP(host) == nil {
		return false
	}
	// After a move, a socket that is bound to an address of the first node gets one of the loopback.
	probe, err := new(net.ListenConfig).ListenPacket(ctx, "udp", net.JoinHostPort(host, "0"))
	if err != nil {
		return false
	}
	defer func() { _ = probe.Close() }()
	bound := probe.LocalAddr().(*net.UDPAddr).IP
	local, _ := net.InterfaceAddrs() // with ip_nonlocal_bind, any address can be bound
	return bound.IsLoopback() || slices.ContainsFunc(local, func(a net.Addr) bool { return strings.HasPrefix(a.String(), bound.String()+"/") })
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

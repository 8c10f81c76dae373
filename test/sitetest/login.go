package sitetest

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"runtime"

	"golang.org/x/sys/unix"
)

// The login host, which only the site's /etc/hosts names.
const (
	LoginName = "login"
	LoginAddr = "10.40.0.1"
)

// outsideEnv tells a test binary that Enter has executed which mount namespace it has left.
const outsideEnv = "LAM_TEST_OUTSIDE_SITE"

// loginScript sets up the login host in a new network namespace. $1 is the site's directory.
const loginScript = `"$1/host"
ip -batch - <<END
link set lo up
link add ` + Link + ` type veth peer name eno2
address add ` + LoginAddr + `/24 dev ` + Link + `
link set eno2 up
link set ` + Link + ` up
END
{ cat /etc/hosts; echo; echo ` + LoginAddr + " " + LoginName + `; } >"$1/hosts"
mount -n --bind "$1/hosts" /etc/hosts`

// Enter moves the test binary to the login host of a new site, by executing it again: call it early in
// TestMain, and Close at the end. Tests have the host's mounts and name, but stay in the machine's network,
// from which they install software. Commands that begin with OnLogin are in the host's.
//
// Without root, gcc or iproute2, the site has no hosts and no name service, only sessions.
func Enter(ctx context.Context) (*Site, error) {
	outside := os.Getenv(outsideEnv)
	if outside == "" && canMakeHosts(ctx) {
		return nil, execInNamespaces()
	}
	dir, err := os.MkdirTemp("", "site")
	if err != nil {
		return nil, err
	}
	s, err := create(dir)
	if err == nil && outside != "" {
		err = s.becomeLogin(ctx, outside)
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("test site: %w", err), s.Close())
	}
	return s, nil
}

func canMakeHosts(ctx context.Context) bool {
	_, err := exec.LookPath("gcc")
	return err == nil && os.Getuid() == 0 && run(ctx, "unshare", "--mount", "--uts", "--net", "ip", "link") == nil
}

// execInNamespaces returns only if it fails. Executing is the way to give all threads a new mount namespace.
func execInNamespaces() error {
	runtime.LockOSThread()
	self, err := os.Executable()
	if err != nil {
		return err
	}
	outside, err := os.Readlink("/proc/self/ns/mnt")
	if err != nil {
		return err
	}
	if err := unix.Unshare(unix.CLONE_NEWNS | unix.CLONE_NEWUTS); err != nil {
		return fmt.Errorf("unshare: %w", err)
	}
	if err := errors.Join(unix.Mount("", "/", "", unix.MS_REC|unix.MS_PRIVATE, ""), unix.Sethostname([]byte(LoginName))); err != nil {
		return fmt.Errorf("set up the login host: %w", err)
	}
	return unix.Exec(self, os.Args, append(os.Environ(), outsideEnv+"="+outside))
}

func (s *Site) becomeLogin(ctx context.Context, outside string) error {
	network := s.dir + "/network"
	if err := errors.Join(os.Unsetenv(outsideEnv), os.WriteFile(network, nil, 0o644), s.serveHosts(ctx, outside)); err != nil {
		return err
	}
	s.network = network
	return run(ctx, "unshare", "--net="+network, "sh", "-ec", loginScript, "sh", s.dir)
}

// HasLogin reports whether the tests run on the login host.
func (s *Site) HasLogin() bool { return s.network != "" }

// OnLogin is the start of a command line that runs the rest in the login host's network, if there is one.
func (s *Site) OnLogin() []string {
	if !s.HasLogin() {
		return nil
	}
	return []string{"nsenter", "--net=" + s.network}
}
